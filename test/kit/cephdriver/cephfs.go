package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
)

// cephFS mounts a directory with ceph-fuse. As in ceph-csi, nothing checks whether another node has it mounted.
type cephFS struct{ clients fuseClients }

func (*cephFS) create(ctx context.Context, u user, id string, _ int64) error {
	return u.do(ctx, "cephclient", "create_directory", "/"+id)
}

func (*cephFS) remove(ctx context.Context, u user, id string) error {
	return u.do(ctx, "cephclient", "remove_directory", "/"+id)
}

func (*cephFS) inspect(ctx context.Context, u user, id string) error {
	return u.do(ctx, "cephclient", "inspect_directory", id)
}

func (c *cephFS) mount(ctx context.Context, u user, id, path string) error {
	return c.clients.start(ctx, u, path, "ceph-fuse", "-f", "--mon-host-override="+firstMonitor(ctx, onThisNode), "-r", "/"+id)
}

func (c *cephFS) unmount(_, path string) error { return c.clients.stop(path) }

func (*cephFS) evict(ctx context.Context, u user, ranges []netip.Prefix) error {
	var sessions []struct {
		ID     int
		Entity struct{ Addr struct{ Addr netip.AddrPort } }
	}
	out, err := u.run(ctx, "ceph", "tell", "mds.0", "client", "ls")
	if err == nil {
		err = json.Unmarshal(out, &sessions)
	}
	if err != nil {
		return fmt.Errorf("listing the clients of the MDS: %w", err)
	}
	for _, session := range sessions {
		if !slices.ContainsFunc(ranges, func(r netip.Prefix) bool { return r.Contains(session.Entity.Addr.Addr.Addr()) }) {
			continue
		}
		if err := u.do(ctx, "ceph", "tell", "mds.0", "client", "evict", "id="+strconv.Itoa(session.ID)); err != nil {
			return err
		}
	}
	return nil
}
