package nodemonitor

import (
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/moby/sys/mountinfo"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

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
