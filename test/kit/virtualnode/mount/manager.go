package mount

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/projected"
)

// Manager mounts and unmounts volumes. It is safe for concurrent use, and serializes operations per
// volume.
type Manager struct {
	cfg Config

	mu      sync.Mutex
	entries map[v1.UniqueVolumeName]*entry
	// projected are the volumes with files from the API server, by directory.
	projected map[string]*projected.Volume
	// acked is the list that the API acknowledged last; nil before the first.
	acked []v1.UniqueVolumeName
}

// entry is a volume that at least one pod uses, waits for, or has yet to unmount.
type entry struct {
	// busy is a cancellable lock, held during calls for the volume.
	busy chan struct{}
	// users are pods by UID; guarded by Manager.mu.
	users map[types.UID]bool
	// attempted has, for each pod that this process tried to mount the volume for, the pod's own name of
	// the volume; guarded by Manager.mu.
	attempted map[types.UID]string
	// rec is written with both busy and Manager.mu held.
	rec *record
	// leftover is set while no pod has requested a volume that an earlier process mounted. It is guarded
	// by Manager.mu.
	leftover leftoverState
}

// leftoverState is the state of a mount from an earlier process.
type leftoverState string

const (
	leftoverMounted leftoverState = "mounted" // the Node was not seen yet
	// leftoverUnattached means that volumesAttached did not list the volume when the Node was first seen.
	// Like a restarted kubelet, the agent does not report it in use.
	leftoverUnattached leftoverState = "unattached"
)

// noPod is the user of a volume that was staged but never published.
const noPod = types.UID("")

// Mounted is a volume of one pod.
type Mounted struct {
	Pod         types.UID
	Name        string // the pod's own name of the volume
	Driver      string
	Handle      string
	Path        string
	StagingPath string
}

// New returns a Manager that holds what an earlier process left mounted.
func New(cfg Config) (*Manager, error) {
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("configuring mounts: %w", err)
	}
	m := &Manager{cfg: cfg, entries: map[v1.UniqueVolumeName]*entry{}, projected: map[string]*projected.Volume{}}
	recs, err := m.load()
	if err != nil {
		return nil, err
	}
	for _, rec := range recs {
		e := newEntry(rec)
		e.leftover = leftoverMounted
		for uid := range rec.Publications {
			e.users[uid] = true
		}
		if len(e.users) == 0 { // Staged, or about to be, when the process died.
			e.users[noPod] = true
		}
		m.entries[rec.unique()] = e
	}
	return m, nil
}

// Rebooted forces every volume to be staged and published again, because its mounts may have died with the
// driver. Call it before any Mount or Unmount.
func (m *Manager) Rebooted() error {
	for _, e := range m.entries {
		err := m.update(e, func(r *record) {
			r.Staged = false
			for uid, pub := range r.Publications {
				pub.Published = false
				r.Publications[uid] = pub
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func newEntry(rec *record) *entry {
	return &entry{busy: make(chan struct{}, 1), users: map[types.UID]bool{}, attempted: map[types.UID]string{}, rec: rec}
}

func (e *entry) lock(ctx context.Context) error {
	select {
	case e.busy <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (e *entry) unlock() { <-e.busy }

// InUse returns the desired node.status.volumesInUse, sorted. It includes leftover mounts only if the Node
// lists them as attached.
func (m *Manager) InUse() []v1.UniqueVolumeName {
	node, _ := m.cfg.Watcher.Node()
	m.mu.Lock()
	defer m.mu.Unlock()
	out := make([]v1.UniqueVolumeName, 0, len(m.entries))
	for name, e := range m.entries {
		if e.leftover == leftoverMounted && node != nil {
			if e.leftover = ""; !listsAttached(node, name) {
				e.leftover = leftoverUnattached
			}
		}
		if !e.rec.NotAttachable && e.leftover != leftoverUnattached {
			out = append(out, name)
		}
	}
	slices.Sort(out)
	return out
}

// Acknowledge records that the API server has accepted list.
func (m *Manager) Acknowledge(list []v1.UniqueVolumeName) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.acked = append([]v1.UniqueVolumeName{}, list...)
}

// report writes InUse to the Node, unless it is current.
func (m *Manager) report(ctx context.Context) error {
	want := m.InUse()
	m.mu.Lock()
	same := m.acked != nil && slices.Equal(want, m.acked)
	m.mu.Unlock()
	if same {
		return nil
	}
	if err := m.cfg.Reporter.ReportNode(ctx); err != nil {
		return fmt.Errorf("reporting volumes in use: %w", err)
	}
	return nil
}

// Mounted lists what is published, by pod and name.
func (m *Manager) Mounted() []Mounted {
	m.mu.Lock()
	defer m.mu.Unlock()
	var out []Mounted
	for _, e := range m.entries {
		for uid, pub := range e.rec.Publications {
			if pub.Published {
				out = append(out, Mounted{
					Pod: uid, Name: pub.Name, Driver: e.rec.Driver, Handle: string(e.rec.Handle),
					Path: pub.Path, StagingPath: e.rec.StagingPath,
				})
			}
		}
	}
	return out
}

// Unmounted lists the volumes whose mount has failed or is in progress. They have no Path, and a
// StagingPath only once they are staged.
func (m *Manager) Unmounted() []Mounted {
	m.mu.Lock()
	defer m.mu.Unlock()
	var out []Mounted
	for _, e := range m.entries {
		for uid, name := range e.attempted {
			if e.rec.Publications[uid].Published {
				continue
			}
			unmounted := Mounted{Pod: uid, Name: name, Driver: e.rec.Driver, Handle: string(e.rec.Handle)}
			if e.rec.Staged {
				unmounted.StagingPath = e.rec.StagingPath
			}
			out = append(out, unmounted)
		}
	}
	return out
}

// Users returns the UIDs of all pods that use a volume.
func (m *Manager) Users() []types.UID {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := map[types.UID]bool{}
	for _, e := range m.entries {
		maps.Copy(all, e.users)
	}
	return slices.Sorted(maps.Keys(all))
}

// addUser registers a pod as a user of the volume, which adds it to InUse. rec is used only for a new
// entry.
func (m *Manager) addUser(uid types.UID, rec *record) *entry {
	m.mu.Lock()
	defer m.mu.Unlock()
	e, ok := m.entries[rec.unique()]
	if !ok {
		e = newEntry(rec)
		m.entries[rec.unique()] = e
	}
	e.users[uid], e.leftover = true, ""
	return e
}

// update changes the record of an entry, on disk first.
func (m *Manager) update(e *entry, change func(*record)) error {
	next := *e.rec
	next.Publications = maps.Clone(e.rec.Publications)
	if next.Publications == nil {
		next.Publications = map[types.UID]publication{}
	}
	change(&next)
	if err := m.save(&next); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	e.rec = &next
	return nil
}
