package proxmox

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"
)

// configReads bounds the configurations that are read at once.
const configReads = 4

// guest is a VM or a container that the user may see.
type guest struct {
	Type, Node string
	VMID       json.Number
	Template   flag
}

func listGuests(ctx context.Context, c *client) ([]guest, error) {
	guests, err := get[[]guest](ctx, c, "/cluster/resources?type=vm")
	if err != nil {
		return nil, fmt.Errorf("listing the VMs: %w", err)
	}
	return guests, nil
}

// findByUUID returns a VM's number. It must read every VM, because a restored copy has the same UUID, and is usually off.
func findByUUID(ctx context.Context, c *client, uuid string) (string, error) {
	guests, err := listGuests(ctx, c)
	if err != nil {
		return "", err
	}
	vms := slices.DeleteFunc(guests, func(g guest) bool { return g.Type != "qemu" || bool(g.Template) })
	uuids, err := readUUIDs(ctx, c, vms)
	if err != nil {
		return "", err
	}
	var matches []string
	for i, vm := range vms {
		if strings.EqualFold(uuids[i], uuid) {
			matches = append(matches, vm.VMID.String())
		}
	}
	switch {
	case len(matches) == 0:
		return "", fmt.Errorf("a VM with the UUID %s is not found; check plug, and that both user and token have VM.Audit on the VM", uuid)
	case len(matches) > 1:
		return "", fmt.Errorf("VMs %s have the UUID %s; give each copy a new one, or write the VM's number as plug", strings.Join(matches, " and "), uuid)
	}
	return matches[0], nil
}

func readUUIDs(ctx context.Context, c *client, vms []guest) ([]string, error) {
	uuids := make([]string, len(vms))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(configReads)
	for i, vm := range vms {
		group.Go(func() error {
			config, err := get[vmConfig](ctx, c, "/nodes/"+url.PathEscape(vm.Node)+"/qemu/"+vm.VMID.String()+"/config?current=1")
			if err != nil {
				return fmt.Errorf("asking host %s whether VM %s has the UUID; bring the host back, or write an entry with the VM's number for this node: %w", vm.Node, vm.VMID, err)
			}
			uuids[i] = config.uuid()
			return nil
		})
	}
	return uuids, group.Wait()
}
