// Package fusefs exposes a volume's directory to pods, with a gate in front of every operation. It caches
// no data (direct I/O), attributes or names, so the kernel has nothing to write after a fence. Like any
// direct I/O filesystem, it rejects shared writable memory maps.
package fusefs

import (
	"errors"
	"fmt"
	"io"
	"log"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/go-logr/logr"
	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/gate"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/mounts"
)

// FSType is the filesystem type in the mount table.
const FSType = "fuse.simdriver"

// Config of one mount.
type Config struct {
	// Dir holds the content, MountPoint is where it is shown; both exist.
	Dir, MountPoint string
	// Source is what the mount table shows as the source.
	Source string
	// Gate is checked with Generation for every operation. The Mount owns it, and closes it when the
	// filesystem ends.
	Gate       *gate.Gate
	Generation uint64
	ReadOnly   bool
	Logger     logr.Logger
	// Fenced is optional. It is called for an operation that the gate refuses, and may block. If it returns a
	// directory, the operation goes there. Otherwise the gate is asked once more.
	Fenced func() (dir string)
}

// Mount is a mounted filesystem.
type Mount struct {
	path string
	done chan struct{}
}

// New mounts it. The caller needs CAP_SYS_ADMIN and /dev/fuse.
func New(cfg Config) (*Mount, error) {
	if cfg.Gate == nil || cfg.Dir == "" || cfg.MountPoint == "" {
		return nil, errors.New("a mount needs a directory, a mount point and a gate")
	}
	var never time.Duration
	server, err := fs.Mount(cfg.MountPoint, &node{volume: &volume{
		dir: cfg.Dir, gate: cfg.Gate, generation: cfg.Generation, readOnly: cfg.ReadOnly, fenced: cfg.Fenced,
	}}, &fs.Options{
		EntryTimeout: &never, AttrTimeout: &never, NegativeTimeout: &never,
		NullPermissions: true,
		MountOptions: fuse.MountOptions{
			AllowOther:        true,
			Options:           []string{"default_permissions"},
			FsName:            cfg.Source,
			Name:              "simdriver",
			DirectMountStrict: true,
			DisableXAttrs:     true,
			// The kernel must not write to the directory by itself.
			DisabledCapabilities: fuse.CAP_PASSTHROUGH | fuse.CAP_WRITEBACK_CACHE,
			Logger:               log.New(io.Discard, "", 0),
			PanicHandler: func(recovered any) fuse.Status {
				cfg.Logger.Error(nil, "Filesystem operation panicked", "mountPoint", cfg.MountPoint, "panic", recovered)
				return fuse.EIO
			},
		},
	})
	if err != nil {
		// It may have got as far as the mount table.
		return nil, errors.Join(fmt.Errorf("mounting FUSE at %s: %w", cfg.MountPoint, err),
			mounts.Abort(cfg.MountPoint), cfg.Gate.Close())
	}
	m := &Mount{path: cfg.MountPoint, done: make(chan struct{})}
	go func() {
		defer close(m.done)
		server.Wait()
		if err := cfg.Gate.Close(); err != nil {
			cfg.Logger.Error(err, "Closing the gate failed", "mountPoint", cfg.MountPoint)
		}
	}()
	return m, nil
}

// Done is closed when the filesystem is aborted, or is unmounted everywhere and has no open files.
func (m *Mount) Done() <-chan struct{} { return m.done }

// Alive reports whether the filesystem is still serving.
func (m *Mount) Alive() bool {
	select {
	case <-m.done:
		return false
	default:
		return true
	}
}

// volume is what all nodes of one mount share.
type volume struct {
	dir        string
	gate       *gate.Gate
	generation uint64
	readOnly   bool
	fenced     func() string
	// diverted is the directory that fenced has named, until the gate admits an operation again.
	diverted atomic.Pointer[string]
}

// root is the directory that operations go to.
func (v *volume) root() string {
	if dir := v.diverted.Load(); dir != nil {
		return *dir
	}
	return v.dir
}

// read runs an operation that changes nothing, if the gate lets it in.
func (v *volume) read(operation func() error) syscall.Errno {
	admitted := v.gate.Enter(v.generation)
	if !admitted && v.fenced != nil {
		if dir := v.fenced(); dir != "" {
			v.diverted.Store(&dir)
			return fs.ToErrno(operation())
		}
		admitted = v.gate.Enter(v.generation)
	}
	if !admitted {
		return syscall.EIO
	}
	defer v.gate.Leave()
	v.diverted.Store(nil)
	return fs.ToErrno(operation())
}

// write runs an operation that changes something, if the gate lets it in.
func (v *volume) write(operation func() error) syscall.Errno {
	if v.readOnly {
		return syscall.EROFS
	}
	return v.read(operation)
}
