package rig

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
)

// startControlPlaneMachines boots the machines of Config.ControlPlaneOnNodes together, because etcd needs a quorum.
func (r *Rig) startControlPlaneMachines(ctx context.Context) (err error) {
	for _, name := range r.nodeNames() {
		m := &Machine{Name: name, rig: r}
		r.Machines = append(r.Machines, m)
		if err := m.SwitchOn(ctx); err != nil {
			return err
		}
	}

	// A kubelet starts only when its own API server is ready.
	if err := r.AwaitAPIServers(ctx); err != nil {
		return err
	}

	if r.Observer, err = newObserver(ctx, r.Client); err != nil {
		return err
	}
	factory := r.Observer.factory
	if err := r.Observer.watch(ctx, factory.Coordination().V1().Leases().Informer(), factory.Discovery().V1().EndpointSlices().Informer()); err != nil {
		return err
	}

	for _, m := range r.Machines {
		// ha-sidecar recognizes the machines of the control plane by this label, which a kubelet may not set.
		if err := r.labelNode(ctx, m.Name, "node-role.kubernetes.io/control-plane", new("true")); err != nil {
			return err
		}
	}
	return r.AwaitControlPlane(ctx)
}

// haveAllRegistered reports whether each machine has a Node. It fails if a machine has ended.
func (r *Rig) haveAllRegistered(ctx context.Context) (bool, error) {
	for _, m := range r.Machines {
		if err := m.node.Err(); err != nil {
			return false, err
		}
	}

	// The request fails until an API server is up.
	nodes, err := r.Client.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	return err == nil && len(nodes.Items) == len(r.Machines), nil
}

// labelNode sets a label, or removes it if the value is nil.
func (r *Rig) labelNode(ctx context.Context, node, key string, value *string) error {
	patch, _ := json.Marshal(map[string]any{"metadata": map[string]any{"labels": map[string]*string{key: value}}}) // these types cannot fail
	if _, err := r.Client.CoreV1().Nodes().Patch(ctx, node, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		return fmt.Errorf("labelling %s: %w", node, err)
	}
	return nil
}

// AwaitControlPlane waits until each machine is a Ready node without taints, and an endpoint of the Service "kubernetes".
// Its etcd member works then too, because an API server renews its endpoint through no other.
func (r *Rig) AwaitControlPlane(ctx context.Context) error {
	for _, m := range r.Machines {
		if err := r.AwaitBack(ctx, m.Name); err != nil {
			return err
		}
	}

	cached := r.Observer.factory.Discovery().V1().EndpointSlices().Lister().EndpointSlices(metav1.NamespaceDefault)
	return r.Await(ctx, "each machine is an endpoint of the Service kubernetes", func() bool {
		slice, err := cached.Get("kubernetes")
		return err == nil && len(slice.Endpoints) == len(r.Machines)
	})
}

// AwaitAPIServers waits until an API server answers the rig's client, and has a Node for each machine.
func (r *Rig) AwaitAPIServers(ctx context.Context) error {
	if err := wait.PollUntilContextCancel(ctx, time.Second, false, r.haveAllRegistered); err != nil {
		return fmt.Errorf("waiting until an API server has all nodes: %w", err)
	}
	return nil
}

// EndpointRemoved returns when the Service "kubernetes" first lacked the machine's API server after since.
func (m *Machine) EndpointRemoved(since time.Time) (time.Time, bool) {
	address := m.address()
	return m.rig.Observer.First(since, func(c Change) bool {
		slice, ok := c.New.(*discoveryv1.EndpointSlice)
		if !ok || slice.Namespace != metav1.NamespaceDefault || slice.Name != "kubernetes" {
			return false
		}
		return !slices.ContainsFunc(slice.Endpoints, func(e discoveryv1.Endpoint) bool { return e.Addresses[0] == address })
	})
}

func (m *Machine) address() string { return m.rig.Node(m.Name).Status.Addresses[0].Address }

// EtcdLeaderships returns all leaderships of etcd so far, in order. It reads them from the members' logs.
func (r *Rig) EtcdLeaderships() ([]Leadership, error) {
	var all []Leadership
	for _, m := range r.Machines {
		log, err := os.ReadFile(filepath.Join(m.logDir(), "etcd.log"))
		if err != nil {
			return nil, fmt.Errorf("reading the log of etcd: %w", err)
		}

		for line := range bytes.Lines(log) {
			if !bytes.Contains(line, []byte(" became leader at term ")) {
				continue
			}

			var entry struct {
				Time string `json:"ts"`
			}
			decodeErr := json.Unmarshal(line, &entry)
			began, parseErr := time.Parse("2006-01-02T15:04:05.999999Z0700", entry.Time)
			if err := errors.Join(decodeErr, parseErr); err != nil {
				return nil, fmt.Errorf("reading the log of etcd on %s: %w", m.Name, err)
			}
			all = append(all, Leadership{Node: m.Name, Began: began})
		}
	}

	slices.SortFunc(all, func(a, b Leadership) int { return a.Began.Compare(b.Began) })
	return all, nil
}
