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

// initialNamespace is the host's PID namespace, in which all processes are visible.
const initialNamespace = "pid:[4026531836]"

// hasLeftovers reports whether the node has any trace of a volume: the kubelet's files, or a mount in
// any process's namespace. A container may keep a mount with unwritten data after it is gone everywhere
// else. The result is true unless all processes are visible.
func (h *host) hasLeftovers(handle volume.Handle, pv string) (bool, error) {
	staging := h.stagingDir(handle)
	for _, path := range [][]string{
		{staging, volumeDataFile},
		{h.kubeletDir, csiPlugins, "pv", pv, volumeDataFile}, // before Kubernetes 1.24
		{h.kubeletDir, "pods", "*", "volumes/kubernetes.io~csi", pv, volumeDataFile},
		{h.kubeletDir, blockVolumes, pv, "data", volumeDataFile},
	} {
		if files, err := glob(path...); err != nil || len(files) > 0 {
			return true, err
		}
	}
	if namespace, err := os.Readlink(filepath.Join(h.proc, "self/ns/pid")); err != nil || namespace != initialNamespace {
		return true, err
	}
	tables, err := glob(h.proc, "*", "mountinfo")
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

// kubeletPath reports whether path contains one of the kubelet's paths for the volume. A container may
// mount the host's directories under a prefix.
func (h *host) kubeletPath(path, staging, pv string) bool {
	inPod := strings.Contains(path, h.kubeletDir+"/pods/") && strings.Contains(path, "/kubernetes.io~csi/"+pv+"/")
	return inPod || strings.Contains(path, staging+"/") || strings.Contains(path, filepath.Join(h.kubeletDir, blockVolumes, "publish", pv)+"/")
}

// filesystemTTL is how long the filesystem of a volume is remembered after it was last needed.
// A held node needs it each minute, but only while it reaches the API server.
const filesystemTTL = 24 * time.Hour

// filesystem identifies a volume's mounts regardless of their path. A container's mountPath names
// neither the volume nor the kubelet's directory.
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

// update records the driver's mounted volumes. foreign are the mounts of other drivers.
func (k *knownFilesystems) update(found map[volume.Handle][]target, foreign []*mountinfo.Info) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.owners == nil {
		k.owners = map[filesystem]*owner{}
	}
	now := time.Now()
	maps.DeleteFunc(k.owners, func(_ filesystem, o *owner) bool { return now.Sub(o.needed) > filesystemTTL })
	for _, m := range foreign {
		delete(k.owners, filesystemOf(m))
	}
	for handle, targets := range found {
		for _, t := range targets {
			k.owners[filesystemOf(t.mount)] = &owner{handle, now}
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
