package state

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
)

// clusterParameter names a volume's storage cluster. It is also returned in the volume context.
const clusterParameter = "context/clusterID"

func (s *Store) fencesPath() string { return filepath.Join(s.dir, "fences.json") }

// NetworkFences are the addresses that a storage cluster refuses.
func (s *Store) NetworkFences(cluster string) ([]string, error) {
	fences, err := s.fences()
	return fences[cluster], err
}

func (s *Store) fences() (map[string][]string, error) {
	fences := map[string][]string{}
	if err := readJSON(s.fencesPath(), &fences); err != nil && !errors.Is(err, ErrNotFound) {
		return nil, err
	}
	return fences, nil
}

// SetNetworkFence blocks or unblocks cidrs on a storage cluster. When it returns nil, no operation from a
// blocked node is in flight.
func (s *Store) SetNetworkFence(ctx context.Context, cluster string, cidrs []string, refused bool) error {
	for _, cidr := range cidrs {
		if _, err := netip.ParsePrefix(cidr); err != nil {
			return fmt.Errorf("%w CIDR: %w", ErrInvalid, err)
		}
	}
	unlock, err := s.lock(ctx, "fences")
	if err != nil {
		return err
	}
	defer unlock()
	fences, err := s.fences()
	if err != nil {
		return err
	}
	fences[cluster] = slices.DeleteFunc(fences[cluster], func(cidr string) bool { return slices.Contains(cidrs, cidr) })
	op := OpNetworkUnfence
	if refused {
		fences[cluster], op = append(fences[cluster], cidrs...), OpNetworkFence
	}
	// Write the fence first, so that concurrent publishes see it.
	if err := writeJSON(s.fencesPath(), fences); err != nil {
		return fmt.Errorf("saving the network fences: %w", err)
	}
	nodes, err := s.Nodes()
	if err != nil {
		return err
	}
	for _, node := range nodes {
		if !slices.ContainsFunc(node.Addresses, func(address string) bool { return within(address, cidrs) }) {
			continue
		}
		if err := s.applyFencesTo(ctx, node); err != nil {
			return err
		}
		if err := s.record(Entry{Op: op, Node: node.ID}); err != nil {
			return err
		}
	}
	return nil
}

// applyNetworkFence updates the gate between a volume and a node from the fences. The volume's lock must
// be held.
func (s *Store) applyNetworkFence(ctx context.Context, volume Volume, node Node) error {
	refused, err := s.NetworkFences(volume.Parameters[clusterParameter])
	if err != nil {
		return err
	}
	opened, err := s.Gate(volume.ID, node.ID)
	if err != nil {
		return err
	}
	if node.Blocked || within(node.addressOf(volume.ID), refused) {
		err = opened.Refuse(ctx)
	} else {
		opened.Accept()
	}
	return errors.Join(err, opened.Close())
}

// within reports whether an address is in one of cidrs.
func within(text string, cidrs []string) bool {
	address, err := netip.ParseAddr(text)
	return err == nil && slices.ContainsFunc(cidrs, func(cidr string) bool {
		prefix, err := netip.ParsePrefix(cidr)
		return err == nil && prefix.Contains(address)
	})
}

// addressOf returns where the storage sees the node's mount of a volume.
func (n Node) addressOf(volume string) string {
	if len(n.Addresses) == 0 {
		return ""
	}
	return n.Addresses[max(0, slices.Index(n.Turns, volume))%len(n.Addresses)]
}

// chooseAddress gives a volume the node's next address, unless it has one, and returns the node's new record.
func (s *Store) chooseAddress(ctx context.Context, node Node, volume string) (Node, error) {
	if len(node.Addresses) < 2 {
		return node, nil
	}
	err := s.UpdateNode(ctx, node.ID, func(n *Node) {
		if !slices.Contains(n.Turns, volume) {
			n.Turns = append(n.Turns, volume)
		}
		node = *n
	})
	return node, err
}

// SetAddresses sets the node's source addresses at the storage.
func (s *Store) SetAddresses(ctx context.Context, id string, addresses []string) error {
	return s.UpdateNode(ctx, id, func(n *Node) { n.Addresses = addresses })
}
