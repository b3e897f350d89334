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

// mountedBy reports whether m is a mount of the filesystem, or of a subPath in it.
func (f filesystem) mountedBy(m *mountinfo.Info) bool {
	return f == filesystem{m.Major, m.Minor, m.FSType, m.Source, f.root} && strings.HasPrefix(m.Root+"/", strings.TrimSuffix(f.root, "/")+"/")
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

func (k *knownFilesystems) add(found map[volume.Handle][]place) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.owners == nil {
		k.owners = map[filesystem]*owner{}
	}
	now := time.Now()
	maps.DeleteFunc(k.owners, func(_ filesystem, o *owner) bool { return now.Sub(o.needed) > keepFilesystem })
	for handle, places := range found {
		for _, p := range places {
			m := p.mount
			k.owners[filesystem{m.Major, m.Minor, m.FSType, m.Source, m.Root}] = &owner{handle, now}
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
