package nodemonitor

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// initialNamespace is the PID namespace of a machine, in which all its processes are seen.
const initialNamespace = "pid:[4026531836]"

// left reports whether the node has anything left of a volume: what the kubelet keeps about it,
// or a mount in the namespace of any process. A container may still have a mount that is gone
// everywhere else, with data that it has not written yet. Where not all processes are seen, that
// is not known, and something counts as left.
func (h *host) left(handle volume.Handle, pv string) (bool, error) {
	staging := h.stagingDir(handle)
	for _, path := range [][]string{
		{staging, volumeDataFile},
		{h.kubeletDir, csiPlugins, "pv", pv, volumeDataFile}, // before Kubernetes 1.24
		{h.kubeletDir, "pods", "*", "volumes/kubernetes.io~csi", pv, volumeDataFile},
		{h.kubeletDir, blockVolumes, pv, "data", volumeDataFile},
	} {
		if files, err := find(path...); err != nil || len(files) > 0 {
			return true, err
		}
	}
	if namespace, err := os.Readlink(filepath.Join(h.proc, "self/ns/pid")); err != nil || namespace != initialNamespace {
		return true, err
	}
	tables, err := find(h.proc, "*", "mountinfo")
	if err != nil {
		return true, err
	}
	filesystems := h.known.of(handle)
	seen := map[string]bool{}
	for _, table := range tables {
		namespace, linkErr := os.Readlink(filepath.Join(filepath.Dir(table), "ns/mnt"))
		if linkErr == nil && seen[namespace] {
			continue
		}
		content, err := os.ReadFile(table)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ESRCH) || errors.Is(err, unix.EINVAL) {
			continue // the process has ended
		}
		if errors.Is(err, fs.ErrPermission) {
			return true, nil // not known
		}
		if err != nil {
			return true, fmt.Errorf("reading the mounts of a process: %w", err)
		}
		seen[namespace] = linkErr == nil
		mounts, err := mountinfo.GetMountsFromReader(bytes.NewReader(content), nil)
		if err != nil {
			return true, fmt.Errorf("reading %s: %w", table, err)
		}
		for _, m := range mounts {
			if h.kubeletPath(m.Mountpoint+"/", staging, pv) || slices.ContainsFunc(filesystems, func(f filesystem) bool { return f.mountedBy(m) }) {
				return true, nil
			}
		}
	}
	h.known.forget(handle)
	return false, nil
}

// kubeletPath reports whether path is one of the kubelet's for the volume. A container may have the
// node's directories below one of its own.
func (h *host) kubeletPath(path, staging, pv string) bool {
	inPod := strings.Contains(path, h.kubeletDir+"/pods/") && strings.Contains(path, "/kubernetes.io~csi/"+pv+"/")
	return inPod || strings.Contains(path, staging+"/") || strings.Contains(path, filepath.Join(h.kubeletDir, blockVolumes, "publish", pv)+"/")
}

// find lists the files at a path of which some elements are "*". Unlike filepath.Glob it returns
// the errors of reading directories: what cannot be read is not absent.
func find(elements ...string) ([]string, error) {
	paths := []string{""}
	for _, element := range elements {
		var next []string
		for _, path := range paths {
			if element != "*" {
				next = append(next, filepath.Join(path, element))
				continue
			}
			entries, err := os.ReadDir(path)
			if err != nil && !gone(err) {
				return nil, fmt.Errorf("reading a directory: %w", err)
			}
			for _, entry := range entries {
				next = append(next, filepath.Join(path, entry.Name()))
			}
		}
		paths = next
	}
	var existing []string
	for _, path := range paths {
		if _, err := os.Lstat(path); err == nil {
			existing = append(existing, path)
		} else if !gone(err) {
			return nil, fmt.Errorf("checking for a file: %w", err)
		}
	}
	return existing, nil
}

func gone(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ESRCH)
}
