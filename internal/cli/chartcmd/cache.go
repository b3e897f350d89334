package chartcmd

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// writeToCache returns a directory with the files that write creates. helm reads it after this command has ended, so
// the command cannot remove it. The directory is therefore named after its content, and each later call reuses it.
func writeToCache(write func(dir string) error) (string, error) {
	fresh, isInCache, err := makeDirectory()
	if err != nil {
		return "", fmt.Errorf("creating a directory for the chart: %w", err)
	}
	if err := write(fresh); err != nil {
		return "", errors.Join(fmt.Errorf("writing the chart: %w", err), os.RemoveAll(fresh))
	}

	// All users can write to the temporary directory, so another user could prepare a chart under a known name there.
	if !isInCache {
		return fresh, nil
	}

	kept, err := keep(fresh)
	if err := errors.Join(err, os.RemoveAll(fresh)); err != nil {
		return "", fmt.Errorf("storing the chart in %s: %w", filepath.Dir(fresh), err)
	}
	return kept, nil
}

// makeDirectory creates an empty directory in the user's cache. Without a cache that can be written, as in some CI
// jobs, it creates a temporary one.
func makeDirectory() (dir string, isInCache bool, err error) {
	if dir, err := makeDirectoryInCache(); err == nil {
		return dir, true, nil
	}

	dir, err = os.MkdirTemp("", "ha-sidecar-chart-")
	return dir, false, err
}

func makeDirectoryInCache() (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}

	parent := filepath.Join(cache, "ha-sidecar")
	if err := os.MkdirAll(parent, 0o700); err != nil {
		return "", err
	}
	return os.MkdirTemp(parent, "new-")
}

// keep returns the directory that is named after the content of fresh. It renames fresh, unless that directory has this content.
func keep(fresh string) (string, error) {
	sum, err := checksum(fresh)
	if err != nil {
		return "", err
	}
	kept := filepath.Join(filepath.Dir(fresh), "chart-"+sum)

	// A directory that is intact must stay, because another helm may be reading it. One that a user has edited must
	// not, or the edit would become a part of the release.
	found, err := checksum(kept)
	if found == sum {
		return kept, nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		if err := os.RemoveAll(kept); err != nil {
			return "", err
		}
	}

	// If the directory exists by now, another call has just stored the same files.
	if err := os.Rename(fresh, kept); err != nil && !errors.Is(err, fs.ErrExist) {
		return "", err
	}
	return kept, nil
}

// checksum covers the names and contents of all files below dir.
func checksum(dir string) (string, error) {
	files := os.DirFS(dir)
	hash := sha256.New()
	err := fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}

		content, err := fs.ReadFile(files, name)
		_, _ = fmt.Fprintf(hash, "%q %x\n", name, sha256.Sum256(content)) // a hash never fails
		return err
	})
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("%x", hash.Sum(nil)[:8]), nil
}
