// Package controlplane decides whether etcd and the API server can do without a node. The power fence spares a machine that
// they need, and no remedy advises stopping it.
//
// Find lists the members of etcd and the API servers. Roles.WhyNeeded then checks that enough working members would
// remain without the node.
package controlplane

import (
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
)

// role is a part of the control plane. A node with a dead kubelet still plays it, and if it stops, nothing can switch
// the machine on again.
type role struct {
	component string
	// minOthers is how many members must remain.
	minOthers int
	members   []member
}

type member struct {
	node string
	// problem is why the member may not be working, or "".
	problem string
}

// Roles are the parts of the control plane. They count apart because they may be on different nodes.
type Roles []role

// Find finds the members by the labels of the nodes, and by the components' pods where there are any.
func Find(nodes []*v1.Node, pods []*v1.Pod, isUp func(*v1.Node) bool) Roles {
	serverPods := podsOfComponent(pods, kube.APIServer)
	etcdPods := podsOfComponent(pods, kube.Etcd)

	var servers, etcd []*v1.Node

	// stacked stays true if every known member of etcd also runs an API server, as with kubeadm's default.
	stacked := true
	for _, node := range nodes {
		serves := serverPods[node.Name] != nil || isLabelledAsServer(node)
		if serves {
			servers = append(servers, node)
		}
		if labelled := hasRole(node, "etcd"); labelled || etcdPods[node.Name] != nil {
			etcd = append(etcd, node)
			stacked = stacked && serves && !labelled
		}
	}

	if stacked { // etcd may run beside an API server without a pod that shows it
		etcd = servers
	}

	return Roles{
		{component: kube.Etcd, minOthers: 2, members: checkMembers(etcd, etcdPods, isUp)},
		{component: kube.APIServer, minOthers: 1, members: checkMembers(servers, serverPods, isUp)},
	}
}

// podsOfComponent returns the pods of a component of the control plane, by the name of their node.
func podsOfComponent(pods []*v1.Pod, component string) map[string]*v1.Pod {
	byNode := map[string]*v1.Pod{}
	for _, pod := range pods {
		if kube.ControlPlaneComponent(pod) == component {
			byNode[pod.Spec.NodeName] = pod
		}
	}
	return byNode
}

// isLabelledAsServer reports whether a node's labels show that it runs an API server.
func isLabelledAsServer(node *v1.Node) bool {
	// MicroK8s sets no standard label. k0s omits it on a node that has any other role, such as worker.
	_, ofMicroK8s := node.Labels["node.kubernetes.io/microk8s-controlplane"]
	ofK0s := node.Labels["node.k0sproject.io/role"] == "control-plane"
	ofCanonical := node.Labels["k8sd.io/role"] == "control-plane"

	return ofMicroK8s || ofK0s || ofCanonical || hasRole(node, "control-plane", "controlplane", "master")
}

func hasRole(node *v1.Node, roles ...string) bool {
	return slices.ContainsFunc(roles, func(role string) bool {
		_, ok := node.Labels["node-role.kubernetes.io/"+role]
		return ok
	})
}

// checkMembers returns a member for each node, with the reason why it may not be working.
func checkMembers(nodes []*v1.Node, pods map[string]*v1.Pod, isUp func(*v1.Node) bool) (members []member) {
	for _, node := range nodes {
		m := member{node: node.Name}
		switch pod := pods[node.Name]; {
		case !isUp(node):
			m.problem = "node " + node.Name + " is not Ready"
		case pod == nil && len(pods) > 0: // if no node has a pod, this distribution runs the component outside of pods
			m.problem = "node " + node.Name + " has no pod of it"
		case pod != nil && !isReady(pod):
			m.problem = "pod " + pod.Name + " is not Ready"
		}
		members = append(members, m)
	}
	return members
}

func isReady(pod *v1.Pod) bool {
	return kube.ConditionOf(pod, v1.PodReady).Status == v1.ConditionTrue
}

// WhyNeeded returns why the control plane cannot do without the node, or "".
func (p Roles) WhyNeeded(node string) string {
	for _, r := range p {
		others := slices.DeleteFunc(slices.Clone(r.members), func(m member) bool { return m.node == node })
		if len(others) == len(r.members) {
			continue
		}

		// With too few members, etcd would lose its quorum, or the cluster its last API server.
		if len(others) < r.minOthers {
			return fmt.Sprintf("it is a control-plane node, and %s needs at least %d members to do without one, but has %d", r.component, r.minOthers+1, len(r.members))
		}

		// The count is not enough if another member is down already. The cluster would stop, and ha-sidecar with it.
		for _, other := range others {
			if other.problem != "" {
				return fmt.Sprintf("it is a control-plane node, and %s may need it, because %s", r.component, other.problem)
			}
		}
	}
	return ""
}

// WhyStopsWithout returns why the control plane would stop at once if the node were lost, or "". WhyNeeded is more
// cautious, and also spares a node that the control plane could just do without.
func (p Roles) WhyStopsWithout(node string) string {
	for _, r := range p {
		if !slices.ContainsFunc(r.members, func(m member) bool { return m.node == node }) {
			continue
		}

		left := slices.DeleteFunc(slices.Clone(r.members), func(m member) bool { return m.node == node || m.problem != "" })
		switch {
		case len(r.members) == 1:
			return "it is the only node that runs " + r.component
		case r.component == kube.Etcd && 2*len(left) <= len(r.members):
			return fmt.Sprintf("etcd would be left with %d of its %d members, which is no majority", len(left), len(r.members))
		case len(left) == 0:
			return "no other node has a working " + r.component
		}
	}
	return ""
}

// FailedPeer describes what is wrong with another member of one of the node's roles, or returns "".
func (p Roles) FailedPeer(node string) string {
	for _, r := range p {
		isMember := slices.ContainsFunc(r.members, func(m member) bool { return m.node == node })
		for _, other := range r.members {
			if isMember && other.node != node && other.problem != "" {
				return other.problem
			}
		}
	}
	return ""
}

// IndexPod lists the pods of the control plane under the key "".
func IndexPod(pod *v1.Pod) []string {
	if kube.ControlPlaneComponent(pod) != "" {
		return []string{""}
	}
	return nil
}
