// Package mountns gives a container a mount namespace: the machine's files, and its volumes where
// it expects them. The namespace is no security boundary.
//
// All virtual nodes share one kernel, and a copy of a mount keeps its filesystem alive. So a
// namespace is built up from an empty root, and has no copy of the volumes of other pods.
package mountns

import (
	"fmt"
	"os"
	"runtime"
	"sync"

	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"
)

// Mount shows Source, a path of the machine, at Target.
type Mount struct {
	Source, Target string
	ReadOnly       bool
	// Propagation other than None needs a Source on a shared mount: see Share.
	Propagation v1.MountPropagationMode
}

// Propagates reports whether later mounts below Source appear below Target.
func (m Mount) Propagates() bool {
	return m.Propagation != "" && m.Propagation != v1.MountPropagationNone
}

// Spec describes a namespace.
type Spec struct {
	// Mounts do not lie inside one another.
	Mounts []Mount
	// Visible are directories of the machine that the container needs, whichever filesystem
	// they are on. Those that do not exist are ignored.
	Visible []string
	// Home is the working directory, a path of the machine. A mount may cover it.
	Home string
	// Dir replaces Home by a path of the container, which is created if it is missing.
	Dir string
}

// Supported returns why this process cannot create namespaces, or nil.
func Supported() error { return supported() }

var supported = sync.OnceValue(func() error {
	return Create(Spec{Home: "/"}, func() error { return nil })
})

// Create calls start in a new namespace. A process that start forks inherits the namespace and
// the working directory, and the namespace ends with its last process.
func Create(spec Spec, start func() error) error {
	return onOwnThread(func() error {
		if err := build(spec); err != nil {
			return fmt.Errorf("creating a mount namespace: %w", err)
		}
		return start()
	})
}

// Enter calls start in the namespace of a process.
func Enter(pid int, start func() error) error {
	namespace, err := os.Open(fmt.Sprintf("/proc/%d/ns/mnt", pid))
	if err != nil {
		return fmt.Errorf("opening a mount namespace: %w", err)
	}
	defer func() { _ = namespace.Close() }()
	return onOwnThread(func() error {
		if err := unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNS); err != nil {
			return fmt.Errorf("entering the mount namespace of process %d: %w", pid, err)
		}
		return start()
	})
}

// onOwnThread calls f on a thread with its own root and working directory, which ends with f.
// That is much cheaper than a helper program.
func onOwnThread(f func() error) error {
	return onOtherThread(func() error {
		runtime.LockOSThread()
		if unix.Gettid() == unix.Getpid() {
			// The main thread never ends, and /proc/self shows its namespace.
			defer runtime.UnlockOSThread()
			return onOwnThread(f)
		}
		if err := unix.Unshare(unix.CLONE_FS); err != nil {
			return fmt.Errorf("giving a thread its own root: %w", err)
		}
		return f()
	})
}

// onOtherThread lets a locked thread call f in the namespace of the machine.
func onOtherThread(f func() error) error {
	done := make(chan error)
	go func() { done <- f() }()
	return <-done
}
