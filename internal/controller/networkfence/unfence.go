package networkfence

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/util/retry"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/fenceaddress"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Unfence lifts all fences of a node. Its error wraps volume.ErrAddressFenced while one of the addresses has to
// stay fenced. The caller removes the Node's record together with the node's hold.
//
// Drivers may share one blocklist or have one each, so each lifts its own fence, but only after all
// that have fenced its addresses have marked their records as released.
// A driver marks before it reads, so the last one waits for no other.
func (f *Fencer) Unfence(ctx context.Context, name string) error {
	if err := f.awaitCaches(ctx); err != nil {
		return err
	}

	_, stored, err := f.store.get(ctx)
	if err != nil {
		return err
	}

	f.cutOff.Delete(name)
	node, fences, err := f.markReleased(ctx, name, stored)
	if apierrors.IsNotFound(err) {
		return nil // reconcile handles the fences of deleted Nodes
	}
	if err != nil {
		return err
	}

	if len(fences) > 0 {
		// A call of an earlier leader could block the addresses again after the lift.
		if err := f.awaitHoldOff(ctx); err != nil {
			return err
		}
		stored, err = f.lift(ctx, node.UID, name, fences)
		if err != nil {
			return err
		}
	}

	return f.fencedForAnother(node, stored)
}

// markReleased marks the Node's record as released, and returns the node's fences from the record and the ConfigMap.
func (f *Fencer) markReleased(ctx context.Context, name string, stored storedFences) (node *v1.Node, fences []volume.NetworkFence, err error) {
	err = retry.RetryOnConflict(conflictBackoff, func() error {
		node, err = f.getNode(ctx, name)
		if err != nil {
			return err
		}

		rec, err := f.recordOf(node)
		if err != nil {
			return err
		}
		fences = union(rec.Fences, stored[node.UID].Fences)
		if len(fences) == 0 || rec.Released {
			return nil
		}
		return f.writeRecord(ctx, node, volume.NetworkFenceRecord{Fences: fences, Released: true})
	})
	return node, fences, err
}

// lift calls the driver, and returns the fences that remain stored. It reads the other records before each call.
// Another driver that fences one of the addresses meanwhile waits only for as long as one call can take, so a further
// call could undo its fence.
func (f *Fencer) lift(ctx context.Context, uid types.UID, name string, fences []volume.NetworkFence) (storedFences, error) {
	for _, fence := range fences {
		secrets, err := f.secrets(ctx, fence)
		if err != nil {
			return nil, err
		}

		_, stored, err := f.store.get(ctx)
		if err != nil {
			return nil, err
		}
		others, err := f.otherRecords(ctx, uid, name, stored)
		if err != nil {
			return nil, err
		}

		// Another driver or Node may rely on a fence of the same address. If the blocklist is shared, this call would lift it.
		for _, other := range others {
			if shared := fenceaddress.Overlap(fence.CIDRs, other.cidrs); shared != "" && !other.released {
				return nil, f.waitFor(other, shared)
			}
		}

		if err := f.allow(ctx, fence, secrets); err != nil {
			return nil, err
		}
	}

	return f.store.remove(ctx, uid)
}

// otherRecord is the record of another driver, or of this driver for another Node.
type otherRecord struct {
	driver, node      string
	cidrs             []string
	released, deleted bool
}

// otherRecords lists all records, apart from this driver's for the Node with that UID. Only the Node with that name is
// read from the API server: drivers that fence or lift at the same moment do so for the same Node.
func (f *Fencer) otherRecords(ctx context.Context, uid types.UID, name string, stored storedFences) (others []otherRecord, err error) {
	nodes := slices.DeleteFunc(f.cachedNodes(), func(node *v1.Node) bool { return node.Name == name })
	if live, err := f.getNode(ctx, name); err == nil {
		nodes = append(nodes, live)
	} else if !apierrors.IsNotFound(err) {
		return nil, err
	}

	existing := byUID(nodes)
	for _, other := range stored.uids() {
		if other != uid {
			others = append(others, f.storedRecord(stored[other], existing[other]))
		}
	}

	for _, node := range nodes {
		for _, key := range slices.Sorted(maps.Keys(node.Annotations)) {
			driver, ok := strings.CutPrefix(key, volume.NetworkFenceKey(""))
			own := driver == f.cfg.DriverName && node.UID == uid
			if !ok || own {
				continue
			}

			rec, err := volume.NetworkFenceRecordOf(node, driver)
			other := otherRecord{driver: driver, node: node.Name, cidrs: cidrsOf(rec.Fences), released: rec.Released}
			if err != nil {
				// An unreadable record may need any address of its node.
				other.cidrs = f.addressesOf(node).All()
				other.released = false
			}
			others = append(others, other)
		}
	}

	return others, nil
}

// storedRecord describes a stored fence. node is nil if its Node was deleted.
func (f *Fencer) storedRecord(s storedFence, node *v1.Node) otherRecord {
	other := otherRecord{driver: f.cfg.DriverName, node: s.Node, cidrs: cidrsOf(s.Fences), released: s.Clean, deleted: node == nil}
	if node != nil {
		rec, err := f.recordOf(node)
		other.released = err == nil && rec.Released
	}
	return other
}

// fencedForAnother returns an error if the storage refuses node because of the fence of another Node.
func (f *Fencer) fencedForAnother(node *v1.Node, stored storedFences) error {
	for _, uid := range stored.uids() {
		addresses := f.addressesOf(node)
		// An interface address that two existing Nodes have, such as that of docker0, is not how either reaches the storage.
		// That of a deleted Node does count, since the next Node may get it with the pod range.
		if fenced, err := f.nodes.Get(stored[uid].Node); err == nil && fenced.UID == uid {
			addresses.Interfaces = nil
		}

		if shared := fenceaddress.Overlap(addresses.All(), cidrsOf(stored[uid].Fences)); shared != "" && uid != node.UID {
			return f.waitFor(f.storedRecord(stored[uid], byUID(f.cachedNodes())[uid]), shared)
		}
	}
	return nil
}

// waitFor says whose fence keeps an address blocked, and what ends that fence.
func (f *Fencer) waitFor(other otherRecord, cidr string) error {
	remedy := fmt.Sprintf("That fence ends with the hold of node %s", other.node)
	switch {
	case other.released:
		remedy = "That fence is being lifted"
	case other.deleted:
		remedy = "That Node was deleted. " + f.store.remedy(other.node)
	}
	return fmt.Errorf("%w: %s has fenced %s for node %s. %s", volume.ErrAddressFenced, other.driver, cidr, other.node, remedy)
}

func byUID(nodes []*v1.Node) map[types.UID]*v1.Node {
	index := make(map[types.UID]*v1.Node, len(nodes))
	for _, node := range nodes {
		index[node.UID] = node
	}
	return index
}
