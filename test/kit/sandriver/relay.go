package sandriver

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"path/filepath"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/ha-sidecar/ha-sidecar/test/kit/san"
)

// go-fuse would ignore a method with a wrong signature.
var _ interface {
	fs.NodeLookuper
	fs.NodeGetattrer
	fs.NodeStatfser
	fs.NodeReaddirer
	fs.NodeOpener
	fs.NodeCreater
	fs.NodeReader
	fs.NodeWriter
	fs.NodeFsyncer
	fs.NodeReleaser
} = (*relay)(nil)

// relay is a file or directory in the guest. It has the operations that the tests' pods need, and caches nothing.
// Its file handles are descriptors in the guest.
type relay struct {
	fs.Inode
	san  *san.SAN
	path string
}

func mountRelay(s *san.SAN, d san.Disk, path string) error {
	// Not fs.Mount, which opens a file here: a process that is killed while it uses its own filesystem hangs.
	server, err := fuse.NewServer(fs.NewNodeFS(&relay{san: s, path: d.Dir()}, &fs.Options{}), path, &fuse.MountOptions{
		AllowOther: true, FsName: d.WWID(), Name: "sandriver", DirectMountStrict: true, DisableXAttrs: true, Logger: log.New(io.Discard, "", 0),
	})
	if err != nil {
		return fmt.Errorf("mounting FUSE at %s, which needs root and /dev/fuse: %w", path, err)
	}
	go server.Serve()
	return nil
}

// call ignores interrupts. So a process whose call hangs in the guest cannot be killed, as on a real node.
func (r *relay) call(ctx context.Context, c san.FileCall) (result san.FileResult, errno syscall.Errno) {
	result, err := r.san.File(context.WithoutCancel(ctx), c)
	if err != nil && !errors.As(err, &errno) {
		errno = syscall.ENOTCONN
	}
	return result, errno
}

func (r *relay) Lookup(ctx context.Context, name string, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	child := &relay{san: r.san, path: filepath.Join(r.path, name)}
	result, errno := r.call(ctx, san.FileCall{Op: san.Stat, Path: child.path})
	if errno != 0 {
		return nil, errno
	}
	out.FromStat(&result.Stat)
	return r.NewInode(ctx, child, fs.StableAttr{Mode: result.Stat.Mode, Ino: result.Stat.Ino}), 0
}

func (r *relay) Getattr(ctx context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	result, errno := r.call(ctx, san.FileCall{Op: san.Stat, Path: r.path})
	out.FromStat(&result.Stat)
	return errno
}

func (r *relay) Statfs(ctx context.Context, out *fuse.StatfsOut) syscall.Errno {
	result, errno := r.call(ctx, san.FileCall{Op: san.Statfs, Path: r.path})
	out.FromStatfsT(&result.Statfs)
	return errno
}

func (r *relay) Readdir(ctx context.Context) (fs.DirStream, syscall.Errno) {
	result, errno := r.call(ctx, san.FileCall{Op: san.List, Path: r.path})
	var entries []fuse.DirEntry
	for _, name := range result.Names {
		entries = append(entries, fuse.DirEntry{Name: name})
	}
	return fs.NewListDirStream(entries), errno
}

func (r *relay) Open(ctx context.Context, flags uint32) (fs.FileHandle, uint32, syscall.Errno) {
	result, errno := r.call(ctx, san.FileCall{Op: san.Open, Path: r.path, Flags: int(flags)})
	return result.N, fuse.FOPEN_DIRECT_IO, errno
}

func (r *relay) Create(ctx context.Context, name string, flags, mode uint32, out *fuse.EntryOut) (*fs.Inode, fs.FileHandle, uint32, syscall.Errno) {
	result, errno := r.call(ctx, san.FileCall{Op: san.Open, Path: filepath.Join(r.path, name), Flags: int(flags), Mode: mode})
	if errno != 0 {
		return nil, nil, 0, errno
	}
	inode, errno := r.Lookup(ctx, name, out)
	if errno != 0 {
		_ = r.Release(ctx, result.N) // nothing was written
	}
	return inode, result.N, fuse.FOPEN_DIRECT_IO, errno
}

func (r *relay) Read(ctx context.Context, file fs.FileHandle, buffer []byte, offset int64) (fuse.ReadResult, syscall.Errno) {
	result, errno := r.call(ctx, san.FileCall{Op: san.Read, FD: file.(int), Offset: offset, Size: len(buffer)})
	return fuse.ReadResultData(result.Data), errno
}

func (r *relay) Write(ctx context.Context, file fs.FileHandle, data []byte, offset int64) (uint32, syscall.Errno) {
	result, errno := r.call(ctx, san.FileCall{Op: san.Write, FD: file.(int), Offset: offset, Data: data})
	return uint32(max(result.N, 0)), errno
}

func (r *relay) Fsync(ctx context.Context, file fs.FileHandle, _ uint32) (errno syscall.Errno) {
	if r.IsDir() { // it has no descriptor in the guest
		if file, _, errno = r.Open(ctx, syscall.O_RDONLY); errno != 0 {
			return errno
		}
		defer func() { _ = r.Release(ctx, file) }()
	}
	_, errno = r.call(ctx, san.FileCall{Op: san.Sync, FD: file.(int)})
	return errno
}

func (r *relay) Release(ctx context.Context, file fs.FileHandle) syscall.Errno {
	_, errno := r.call(ctx, san.FileCall{Op: san.Close, FD: file.(int)})
	return errno
}
