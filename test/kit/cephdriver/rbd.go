package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/loop"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/mounts"
)

// rbd mounts ext4 from a loop device, whose file librbd serves.
type rbd struct{ clients fuseClients }

func mapDir(id string) string { return filepath.Join("/run/rbd", id) }

func (*rbd) create(ctx context.Context, u user, id string, bytes int64) error {
	return u.do(ctx, "cephclient", "create_image", id, strconv.FormatInt(bytes, 10))
}

func (*rbd) remove(ctx context.Context, u user, id string) error {
	return u.do(ctx, "cephclient", "remove_image", id)
}

func (*rbd) inspect(ctx context.Context, u user, id string) error {
	return u.do(ctx, "cephclient", "inspect_image", id)
}

// evict does nothing, because RBD has no sessions.
func (*rbd) evict(context.Context, user, []netip.Prefix) error { return nil }

func (r *rbd) mount(ctx context.Context, u user, id, path string) error {
	if err := errors.Join(r.clients.stop(mapDir(id)), os.MkdirAll(mapDir(id), 0o700)); err != nil {
		return fmt.Errorf("preparing to map image %s: %w", id, err)
	}
	if err := awaitUnwatched(ctx, u, id); err != nil {
		return err
	}
	if err := r.clients.start(ctx, u, mapDir(id), "cephclient", "serve_image", id); err != nil {
		return err
	}
	if err := mountImage(ctx, u, filepath.Join(mapDir(id), "image"), path); err != nil {
		return errors.Join(err, r.clients.stop(mapDir(id)))
	}
	return nil
}

func (r *rbd) unmount(id, path string) error {
	if err := mounts.Unmount(path); err != nil {
		return err
	}
	return r.clients.stop(mapDir(id))
}

// awaitUnwatched is ceph-csi's only protection against a second node. Ceph forgets a watcher that is silent for 30 s.
func awaitUnwatched(ctx context.Context, u user, id string) error {
	backoff := wait.Backoff{Duration: 100 * time.Millisecond, Factor: 2, Steps: 10}
	if err := wait.ExponentialBackoffWithContext(ctx, backoff, func(ctx context.Context) (bool, error) {
		var status struct{ Watchers []any }
		out, err := u.run(ctx, "rbd", "status", "--format=json", id)
		if err == nil {
			err = json.Unmarshal(out, &status)
		}
		return len(status.Watchers) == 0, err
	}); err != nil {
		return fmt.Errorf("waiting until image %s has no watcher: %w", id, err)
	}
	return nil
}

func mountImage(ctx context.Context, u user, image, path string) error {
	file, err := os.OpenFile(image, os.O_RDWR, 0)
	if err != nil {
		return fmt.Errorf("opening the image: %w", err)
	}
	defer func() { _ = file.Close() }()
	if err := format(ctx, u, file); err != nil {
		return err
	}
	device, err := loop.Attach(file)
	if err != nil {
		return err
	}
	defer device.Close()
	// Exit code 1 means that the filesystem was repaired.
	err = u.do(ctx, "e2fsck", "-p", device.Path())
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == 1 {
		err = nil
	}
	if err == nil {
		err = unix.Mount(device.Path(), path, "ext4", 0, "noinit_itable")
	}
	if err != nil {
		return fmt.Errorf("mounting %s: %w", image, err)
	}
	return nil
}

// format makes a filesystem if the place of the superblock has never been written.
func format(ctx context.Context, u user, image *os.File) error {
	var head, blank [4096]byte
	if _, err := image.ReadAt(head[:], 0); err != nil {
		return fmt.Errorf("reading the superblock: %w", err)
	}
	if head != blank {
		return nil
	}
	return u.do(ctx, "mkfs.ext4", "-q", "-m0", "-Enodiscard,lazy_itable_init=1,lazy_journal_init=1", image.Name())
}
