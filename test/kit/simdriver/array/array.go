// Package array is one node's connection to the storage of block volumes, as an iSCSI session would be.
//
// Serve runs outside the node, once per boot. It mounts a FUSE filesystem with one file for each block volume
// that is published to the node, and passes every read, write and sync through the gate. The node plugin
// puts a loop device on that file with a Connection. Each node thus has its own page cache, and a fence
// discards what the node has not written yet.
//
// A file is named VOLUME@GENERATION@CONNECTION, where CONNECTION is random and is also the mount's source.
// The name of a loop device's backing file therefore identifies the device, in any mount namespace.
package array

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"path/filepath"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

const (
	subtype = "simarray"
	fsType  = "fuse." + subtype
	// guestFSType is the type of the array in a virtual machine. QEMU passes it on under the same source.
	guestFSType = "9p"
)

// Serve mounts a node's volumes at path. The end of ctx is the node's power cut: nothing more is written,
// and the node's loop devices are detached, each as soon as the node no longer uses it.
func Serve(ctx context.Context, store *state.Store, node, path string) error {
	path, err := prepare(path)
	if err != nil {
		return err
	}
	top := &root{store: store, node: node, connection: &Connection{path: path, id: rand.Text()}}
	// Not fs.Mount, which opens a file here: a process that is killed while it uses its own filesystem hangs.
	server, err := fuse.NewServer(fs.NewNodeFS(top, &fs.Options{}), path, &fuse.MountOptions{
		AllowOther:           true,
		Options:              []string{"default_permissions"},
		FsName:               top.connection.id,
		Name:                 subtype,
		DirectMountStrict:    true,
		DisableXAttrs:        true,
		DisabledCapabilities: fuse.CAP_PASSTHROUGH | fuse.CAP_WRITEBACK_CACHE,
		Logger:               log.New(io.Discard, "", 0),
	})
	if err != nil {
		return errors.Join(fmt.Errorf("mounting FUSE at %s, which needs root and /dev/fuse: %w", path, err), top.connection.abort())
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		server.Serve()
	}()
	klog.FromContext(ctx).Info("Serving", "node", node, "mount", path)
	select {
	case <-ctx.Done():
	case <-ended:
		err = fmt.Errorf("the filesystem at %s was unmounted by another process", path)
	}
	top.power.cut()
	// Abort comes first: closing a loop device flushes it, and that must not wait for this process.
	return errors.Join(err, top.connection.abort(), top.connection.detachAll())
}

// prepare makes the mount point, replacing the mount of a killed array, and returns its path as the mount
// table shows it.
func prepare(path string) (string, error) {
	var st unix.Statfs_t
	if errors.Is(unix.Statfs(path, &st), unix.ENOTCONN) {
		if dead, err := Connect(path); err == nil {
			if err := errors.Join(dead.abort(), dead.detachAll()); err != nil {
				return "", err
			}
		}
	}
	if err := os.MkdirAll(path, 0o755); err != nil {
		return "", fmt.Errorf("making the mount point: %w", err)
	}
	if _, err := Connect(path); err == nil {
		return "", fmt.Errorf("%s is served by another array: stop it, or choose another path", path)
	}
	return resolve(path)
}

// resolve does not follow the last element, which may be a dead mount.
func resolve(path string) (string, error) {
	absolute, err := filepath.Abs(path)
	if err != nil {
		return "", fmt.Errorf("resolving %s: %w", path, err)
	}
	parent, err := filepath.EvalSymlinks(filepath.Dir(absolute))
	if err != nil {
		return "", fmt.Errorf("resolving %s: %w", path, err)
	}
	return filepath.Join(parent, filepath.Base(absolute)), nil
}
