package nas

import (
	"fmt"
	"slices"
	"sync"
	"syscall"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/fusefs"
)

// Export is a directory that every node can mount. A fault affects the mounts that exist, and no later one.
type Export struct {
	Path string

	// mu also guards the fields of the mounts.
	mu     sync.Mutex
	mounts []*mount
	writes []Write
	// hanging counts the writes that HangWrites blocks now.
	hanging int
}

// Write is a write to an open file that has reached the export.
type Write struct {
	At  time.Time
	Pod types.UID
}

// mount is one pod's mount of an export.
type mount struct {
	export                 *Export
	pod                    types.UID
	stalePaths, staleFiles bool
	// resumed is set by HangWrites, and is closed when the writes continue.
	resumed <-chan struct{}
}

// Source returns the export as a volume.
func (e *Export) Source() *v1.NFSVolumeSource { return &v1.NFSVolumeSource{Server: Host, Path: e.Path} }

// GoStale fails each operation with ESTALE, as when the export was recreated.
func (e *Export) GoStale() {
	e.eachMount(func(m *mount) { m.stalePaths, m.staleFiles = true, true })
}

// GoStaleExceptOpenFiles is GoStale, but files that are open keep working, as on NFS 4.2 when the directory was removed.
func (e *Export) GoStaleExceptOpenFiles() {
	e.eachMount(func(m *mount) { m.stalePaths = true })
}

// HangWrites blocks the writes to open files. Not even SIGKILL ends a process that waits for one. The writes reach the
// export after resume, even if their mount has gone stale meanwhile. A node cannot be powered off before resume.
func (e *Export) HangWrites() (resume func()) {
	resumed := make(chan struct{})
	e.eachMount(func(m *mount) { m.resumed = resumed })
	return sync.OnceFunc(func() { close(resumed) })
}

// Hangs reports whether HangWrites blocks a write now.
func (e *Export) Hangs() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.hanging > 0
}

// Writes returns all writes so far, in order.
func (e *Export) Writes() []Write {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Clone(e.writes)
}

// CheckOneWriter returns an error if a pod has written after a later pod had begun to.
func (e *Export) CheckOneWriter() error {
	var writers []types.UID
	for _, write := range e.Writes() {
		if !slices.Contains(writers, write.Pod) {
			writers = append(writers, write.Pod)
		}
		if newest := writers[len(writers)-1]; write.Pod != newest {
			return fmt.Errorf("pod %s wrote to %s at %v, after pod %s had begun to", write.Pod, e.Path, write.At, newest)
		}
	}
	return nil
}

func (e *Export) eachMount(change func(*mount)) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, m := range e.mounts {
		change(m)
	}
}

func (e *Export) addMount(pod types.UID) *mount {
	e.mu.Lock()
	defer e.mu.Unlock()
	m := &mount{export: e, pod: pod}
	e.mounts = append(e.mounts, m)
	return m
}

func (m *mount) intercept(operation fusefs.Operation) syscall.Errno {
	e := m.export
	e.mu.Lock()
	defer e.mu.Unlock()
	if m.staleFiles || m.stalePaths && !operation.OnOpenFile {
		return syscall.ESTALE
	}
	if !operation.Writes || !operation.OnOpenFile {
		return 0
	}

	if resumed := m.resumed; resumed != nil {
		e.hanging++
		e.mu.Unlock()
		<-resumed
		e.mu.Lock()
		e.hanging--
	}

	e.writes = append(e.writes, Write{At: time.Now(), Pod: m.pod})
	return 0
}
