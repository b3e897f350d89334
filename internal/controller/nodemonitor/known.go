package nodemonitor

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/sys/mountinfo"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// filesystemTTL is how long the filesystem of a volume is remembered after it was last needed.
// A held node needs it each minute, but only while it reaches the API server.
const filesystemTTL = 24 * time.Hour

// filesystem identifies a volume's mounts regardless of their path. A container's mountPath names
// neither the volume nor the kubelet's directory. A raw block volume has only the number.
type filesystem struct {
	number               deviceNumber
	fsType, source, root string
}

func filesystemOf(m *mountinfo.Info) filesystem {
	return filesystem{numberOf(m), m.FSType, m.Source, m.Root}
}

// mountedBy reports whether m is a mount of the filesystem, or of a subPath in it. NFS shows a
// subPath in the source, others in the root.
func (f filesystem) mountedBy(m *mountinfo.Info) bool {
	within := func(path, top string) bool { return strings.HasPrefix(path+"/", strings.TrimSuffix(top, "/")+"/") }
	return numberOf(m) == f.number && m.FSType == f.fsType && within(m.Source, f.source) && within(m.Root, f.root)
}

// knownFilesystems remembers the volume of each filesystem, also after the kubelet has forgotten
// it. The kernel reuses device numbers, so the last volume counts.
type knownFilesystems struct {
	mu  sync.Mutex
	all map[filesystem]*knownFilesystem
}

type knownFilesystem struct {
	filesystem
	handle volume.Handle
	object sysfsObject
	remote remote
	needed time.Time
	// failed is true if a probe has found an error.
	failed bool
	// ended is true once the volume is known to have left the filesystem, whose number others may then get.
	ended bool
}

// remember records the driver's volumes. foreign are the mounts of other drivers.
func (h *host) remember(found map[volume.Handle][]target, foreign []*mountinfo.Info) {
	now := time.Now()
	k := &h.known
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.all == nil {
		k.all = map[filesystem]*knownFilesystem{}
	}
	maps.DeleteFunc(k.all, func(_ filesystem, f *knownFilesystem) bool { return now.Sub(f.needed) > filesystemTTL })

	for _, m := range foreign {
		f := k.all[filesystemOf(m)]
		if f == nil {
			continue
		}
		// Two drivers can share a network filesystem, but not a device.
		if f.object.isBlock || f.object.gone() {
			f.ended = true
		}
	}

	for handle, targets := range found {
		for _, t := range targets {
			var key filesystem
			if t.mount != nil {
				key = filesystemOf(t.mount)
			} else {
				key.number, _ = h.deviceOf(t)
				if key.number == (deviceNumber{}) {
					continue // a raw block volume is known only by its device
				}
			}

			f := k.all[key]
			if f == nil || f.handle != handle || f.ended {
				f = &knownFilesystem{filesystem: key, handle: handle}
				k.all[key] = f
			}
			f.needed = now
			if object, ok := h.objectOf(t); ok {
				f.object = object
			}
			if !f.remote.isCeph { // an NBD device looks like a disk once it is disconnected
				f.remote = remoteOf(t, f.object)
			}
		}
	}
}

// of returns the volume's filesystems that have not ended. seen is false if this process never saw one.
func (k *knownFilesystems) of(handle volume.Handle) (filesystems []knownFilesystem, seen bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, f := range k.all {
		if f.handle != handle {
			continue
		}
		seen = true
		f.needed = time.Now()
		if !f.ended {
			filesystems = append(filesystems, *f)
		}
	}
	// The order decides which leftover is named, and each change of that costs a report.
	slices.SortFunc(filesystems, func(a, b knownFilesystem) int { return strings.Compare(a.object.dir, b.object.dir) })
	return filesystems, seen
}

// byVolume returns the filesystems that have not ended.
func (k *knownFilesystems) byVolume() map[volume.Handle][]filesystem {
	k.mu.Lock()
	defer k.mu.Unlock()

	filesystems := map[volume.Handle][]filesystem{}
	for _, f := range k.all {
		if !f.ended {
			filesystems[f.handle] = append(filesystems[f.handle], f.filesystem)
		}
	}
	return filesystems
}

// remotesOf returns where the volume's filesystems may have written over TCP, also those that have ended.
func (k *knownFilesystems) remotesOf(handle volume.Handle) (remotes []remote) {
	k.mu.Lock()
	defer k.mu.Unlock()

	seen := false
	for _, f := range k.all {
		if f.handle != handle {
			continue
		}
		seen = true
		if f.remote != (remote{}) {
			remotes = append(remotes, f.remote)
		}
	}
	if !seen {
		return []remote{anyRemote}
	}
	return remotes
}

// hasDevice reports whether a block device is known to be that of some volume.
func (k *knownFilesystems) hasDevice(dir string) bool {
	return k.contains(func(f *knownFilesystem) bool { return f.object.dir == dir && !f.object.gone() })
}

func (k *knownFilesystems) hasFailed(m *mountinfo.Info) bool {
	return k.contains(func(f *knownFilesystem) bool { return f.failed && f.mountedBy(m) })
}

func (k *knownFilesystems) contains(match func(*knownFilesystem) bool) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, f := range k.all {
		if !f.ended && match(f) {
			return true
		}
	}
	return false
}

func (k *knownFilesystems) noteBrokenMount(m *mountinfo.Info) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if f := k.all[filesystemOf(m)]; f != nil {
		f.failed = true
	}
}

func (k *knownFilesystems) markEnded(handle volume.Handle) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, f := range k.all {
		f.ended = f.ended || f.handle == handle
	}
}
