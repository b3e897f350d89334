// Package fusefs exposes a volume's directory to pods, with a gate in front of every operation. It caches
// no data (direct I/O), attributes or names, so the kernel has nothing to write after a fence. Like any
// direct I/O filesystem, it rejects shared writable memory maps.
package fusefs

import (
	"errors"
	"fmt"
	"io"
	"log"
	"strings"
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
	// Dir holds the content, MountPoint is where it is shown; both exist. MountPoint may also be /dev/fd/N, for
	// a descriptor of /dev/fuse that another process has mounted.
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
	// Intercept is optional. It is called before each operation, and may block. An errno other than 0 fails the operation.
	Intercept func(Operation) syscall.Errno
}

// Operation is as much as Config.Intercept learns about an operation.
type Operation struct {
	// Writes is true if the operation changes something.
	Writes bool
	// OnOpenFile is true if the operation needs no path.
	OnOpenFile bool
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
		dir: cfg.Dir, gate: cfg.Gate, generation: cfg.Generation, readOnly: cfg.ReadOnly, fenced: cfg.Fenced, intercept: cfg.Intercept,
	}}, &fs.Options{
		EntryTimeout: &never, AttrTimeout: &never, NegativeTimeout: &never,
		NullPermissions: true,
		MountOptions: fuse.MountOptions{
			AllowOther:        true,
			Options:           []string{"default_permissions"},
			FsName:            cfg.Source,
			Name:              "simdriver",
			DirectMountStrict: !strings.HasPrefix(cfg.MountPoint, "/dev/fd/"),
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
	intercept  func(Operation) syscall.Errno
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

// read runs an operation on a path that changes nothing.
func (v *volume) read(operation func() error) syscall.Errno { return v.run(Operation{}, operation) }

// write runs an operation on a path that changes something.
func (v *volume) write(operation func() error) syscall.Errno {
	return v.run(Operation{Writes: true}, operation)
}

// run runs an operation, if the gate lets it in.
func (v *volume) run(kind Operation, operation func() error) syscall.Errno {
	if kind.Writes && v.readOnly {
		return syscall.EROFS
	}
	if v.intercept != nil {
		if errno := v.intercept(kind); errno != 0 {
			return errno
		}
	}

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
