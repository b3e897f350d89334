package nodemonitor

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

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

// keepFilesystem is how long the filesystem of a volume is remembered after it was last needed.
// A held node needs it each minute, but only while it reaches the API server.
const keepFilesystem = 24 * time.Hour

// filesystem identifies what a volume has mounted, wherever that is: a pod's container has it at
// its mountPath, which names neither the volume nor the kubelet's directory.
type filesystem struct {
	major, minor         int
	fsType, source, root string
}

func filesystemOf(m *mountinfo.Info) filesystem {
	return filesystem{m.Major, m.Minor, m.FSType, m.Source, m.Root}
}

// mountedBy reports whether m is a mount of the filesystem, or of a subPath in it. NFS shows a
// subPath in the source, others in the root.
func (f filesystem) mountedBy(m *mountinfo.Info) bool {
	within := func(path, top string) bool { return strings.HasPrefix(path+"/", strings.TrimSuffix(top, "/")+"/") }
	return m.Major == f.major && m.Minor == f.minor && m.FSType == f.fsType && within(m.Source, f.source) && within(m.Root, f.root)
}

// knownFilesystems remembers the volume of each filesystem, also after the kubelet has forgotten
// it. The kernel reuses device numbers, so the last volume counts.
type knownFilesystems struct {
	mu     sync.Mutex
	owners map[filesystem]*owner
}

type owner struct {
	handle volume.Handle
	needed time.Time
}

// update notes the driver's volumes that are mounted now; foreign are the mounts of other drivers.
func (k *knownFilesystems) update(found map[volume.Handle][]place, foreign []*mountinfo.Info) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.owners == nil {
		k.owners = map[filesystem]*owner{}
	}
	now := time.Now()
	maps.DeleteFunc(k.owners, func(_ filesystem, o *owner) bool { return now.Sub(o.needed) > keepFilesystem })
	for _, m := range foreign {
		delete(k.owners, filesystemOf(m))
	}
	for handle, places := range found {
		for _, p := range places {
			k.owners[filesystemOf(p.mount)] = &owner{handle, now}
		}
	}
}

func (k *knownFilesystems) of(handle volume.Handle) (filesystems []filesystem) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for f, o := range k.owners {
		if o.handle == handle {
			o.needed = time.Now()
			filesystems = append(filesystems, f)
		}
	}
	return filesystems
}

func (k *knownFilesystems) forget(handle volume.Handle) {
	k.mu.Lock()
	defer k.mu.Unlock()
	maps.DeleteFunc(k.owners, func(_ filesystem, o *owner) bool { return o.handle == handle })
}
