package state

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// origin is the content that a volume or snapshot is copied from. The zero value is no content.
type origin struct {
	dir   string
	size  int64
	block bool
	// busy are the publications of a block volume, which may write during the copy.
	busy map[string]Publication
}

func (s *Store) originOfVolume(volume Volume) origin {
	from := origin{dir: s.DataDir(volume.ID), size: volume.Capacity, block: volume.Block()}
	if from.block {
		from.busy = volume.Publications
	}
	return from
}

func (s *Store) originOf(source Source) (origin, error) {
	switch {
	case source.Volume != "":
		volume, err := s.Volume(source.Volume)
		return s.originOfVolume(volume), err
	case source.Snapshot != "":
		snapshot, err := s.Snapshot(source.Snapshot)
		return origin{dir: s.snapshotData(snapshot.ID), size: snapshot.Size, block: snapshot.Block}, err
	}
	return origin{}, nil
}

// pause makes I/O to block volumes wait until resume is called, because a filesystem survives a copy only if
// the copy is of one instant.
func (s *Store) pause(ctx context.Context, origins ...origin) (resume func(), err error) {
	var paused releases
	for _, from := range origins {
		for _, publication := range from.busy {
			opened, err := s.Gate(publication.Volume, publication.Node)
			if err == nil {
				paused = append(paused, func() { _ = opened.Close() })
				err = opened.Pause(ctx)
			}
			if err != nil {
				paused.run()
				return nil, err
			}
		}
	}
	return paused.run, nil
}

// copyContent fills an empty directory.
func copyContent(to string, from origin) error {
	if from.dir == "" {
		return nil
	}
	return filepath.WalkDir(from.dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil || path == from.dir {
			return err
		}
		return copyEntry(to+path[len(from.dir):], path)
	})
}

// copyEntry keeps the owner and mode, which pods that do not run as root depend on.
func copyEntry(to, from string) error {
	var st unix.Stat_t
	err := unix.Lstat(from, &st)
	if err != nil {
		return fmt.Errorf("reading %s: %w", from, err)
	}
	mode := uint32(st.Mode) //nolint:unconvert // It has 16 bits on macOS.
	kind := mode & unix.S_IFMT
	switch kind {
	case unix.S_IFDIR:
		err = os.Mkdir(to, 0o700)
	case unix.S_IFREG:
		err = copyFile(to, from, st.Size)
	case unix.S_IFLNK:
		var target string
		if target, err = os.Readlink(from); err == nil {
			err = os.Symlink(target, to)
		}
	default: // a pipe or a socket
		err = unix.Mknod(to, mode, 0)
	}
	if err == nil {
		err = os.Lchown(to, int(st.Uid), int(st.Gid))
	}
	if err == nil && kind != unix.S_IFLNK {
		err = unix.Chmod(to, mode&^unix.S_IFMT)
	}
	if err != nil {
		return fmt.Errorf("copying %s: %w", from, err)
	}
	return nil
}

func copyFile(to, from string, size int64) error {
	source, err := os.Open(from)
	if err != nil {
		return err
	}
	defer func() { _ = source.Close() }()
	target, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(copyExtents(target, source), target.Truncate(size), target.Close())
}

// copyExtents skips holes, so that the copy is as sparse as the source.
func copyExtents(target, source *os.File) error {
	for end := int64(0); ; {
		start, err := source.Seek(end, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) {
			return nil
		}
		if err != nil {
			return err
		}
		if end, err = source.Seek(start, unix.SEEK_HOLE); err != nil {
			return err
		}
		if _, err := io.Copy(io.NewOffsetWriter(target, start), io.NewSectionReader(source, start, end-start)); err != nil {
			return err
		}
	}
}
