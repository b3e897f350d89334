//go:build integration

package provision

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/capacity"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/topology"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
)

// nodeValues run the provisioner as a DaemonSet with capacity tracking.
var nodeValues = []string{
	"provisioner.nodeDeployment.enabled=true", "provisioner.nodeDeployment.baseDelay=2s", "provisioner.nodeDeployment.maxDelay=5s",
	"provisioner.capacity=true", "driver.storageCapacity=true",
}

// clusterValues run all other controllers in a second release.
var clusterValues = []string{"sidecar.controllers={*,-provisioner}"}

// perNode is a scenario with three nodes, each with its own provisioner and local storage.
type perNode struct{ *scenario }

func newPerNode(t *testing.T, volumesEach int) perNode {
	t.Helper()
	w := ownWorld(t, rig.Config{
		Nodes: len(zones), Topology: zones, Values: nodeValues, Beside: clusterValues,
		NodeDriverArgs: []string{"--controller", fmt.Sprintf("--capacity=%d", volumesEach<<30)},
	})
	s := perNode{newScenario(t, w)}
	for _, n := range w.Nodes {
		s.start(n)
	}
	return s
}

func (s perNode) start(n *rig.Node) *rig.Sidecar {
	s.t.Helper()
	sidecar, err := s.StartSidecarOn(s.ctx, n)
	s.must(err)
	return sidecar
}

// nodesThatReturned returns the node of each call that ended with the code.
func (s perNode) nodesThatReturned(method, code string, claim *v1.PersistentVolumeClaim) (nodes []string) {
	s.t.Helper()
	for _, n := range s.Nodes {
		for _, c := range s.callsTo(n.Driver, method, claim) {
			if c.Code == code {
				nodes = append(nodes, n.Name)
			}
		}
	}
	return nodes
}

// Claims with immediate binding fill all nodes exactly. Each volume is created once, has affinity to its
// node and is deleted there.
func TestNodeDeploymentFillsAllNodes(t *testing.T) {
	const each, claims = 10, 30
	s := newPerNode(t, each)
	s.createClass()
	var all []*v1.PersistentVolumeClaim
	for i := range claims {
		all = append(all, s.createClaim(fmt.Sprintf("-%d", i)))
	}
	made := map[string]int{}
	where := map[*v1.PersistentVolumeClaim]string{}
	for _, claim := range all {
		pv := s.awaitBound(claim)
		nodes := s.nodesThatReturned("CreateVolume", "OK", claim)
		if len(nodes) != 1 {
			t.Fatalf("the volume of claim %s was made on %v", claim.Name, nodes)
		}
		node := nodes[0]
		made[node]++
		where[claim] = node
		for other, labels := range zones {
			if topology.Matches(pv.Spec.NodeAffinity, labels) != (other == node) {
				t.Errorf("the volume of claim %s was made on %s, and its affinity is %v", claim.Name, node, pv.Spec.NodeAffinity)
			}
		}
		if owner := s.Claim(claim.Namespace, claim.Name).Annotations[provisioner.AnnotationSelectedNode]; owner != node {
			t.Errorf("claim %s names node %s, and was provisioned on %s", claim.Name, owner, node)
		}
	}
	for _, n := range s.Nodes {
		if made[n.Name] != each {
			t.Errorf("%v volumes were made, want each node full", made)
		}
	}
	for _, claim := range all {
		s.deleteClaim(claim)
	}
	for _, claim := range all {
		s.awaitVolumeGone(claim)
		if nodes := s.nodesThatReturned("DeleteVolume", "OK", claim); !slices.Equal(nodes, []string{where[claim]}) {
			t.Errorf("the volume of claim %s was made on %s and deleted on %v", claim.Name, where[claim], nodes)
		}
	}
}

// withSelectedNode sets the selected node of a claim.
func withSelectedNode(n *rig.Node) func(*v1.PersistentVolumeClaim) {
	return func(c *v1.PersistentVolumeClaim) {
		metav1.SetMetaDataAnnotation(&c.ObjectMeta, provisioner.AnnotationSelectedNode, n.Name)
	}
}

// freeGiB returns the node's published capacity in GiB, or -1 if there is none.
func (s perNode) freeGiB(n *rig.Node) int64 {
	s.t.Helper()
	list, err := s.Client.StorageV1().CSIStorageCapacities(rig.SidecarNamespace).List(s.ctx, metav1.ListOptions{
		LabelSelector: capacity.LabelManagedBy + "=" + capacity.ManagedBy(n.Name),
	})
	s.must(err)
	if len(list.Items) != 1 {
		return -1
	}
	published := &list.Items[0]
	if published.StorageClassName != s.name || published.NodeTopology.MatchLabels["example.com/zone"] != zones[n.Name]["example.com/zone"] {
		s.t.Errorf("capacity of %s: %+v", n.Name, published)
	}
	return published.Capacity.Value() >> 30
}

func (s perNode) awaitFreeGiB(n *rig.Node, volumes int64) {
	s.t.Helper()
	s.await(fmt.Sprintf("%s has capacity for %d volumes", n.Name, volumes), func() bool { return s.freeGiB(n) == volumes })
}

// The scheduler avoids a full node based on the published capacity. The chosen node's provisioner creates
// and deletes the volume, and the second release attaches it. A node's CSIStorageCapacity is deleted with
// its pod.
func TestNodeDeploymentCapacity(t *testing.T) {
	s := newPerNode(t, 2)
	s.createClass(waitForFirstConsumer)
	attacher, err := s.StartBeside(s.ctx)
	s.must(err)
	for _, n := range s.Nodes {
		s.awaitFreeGiB(n, 2)
	}
	full := s.Nodes[0]
	filling := s.boundClaim("-filling", withSelectedNode(full), withSize("2Gi"))
	s.awaitFreeGiB(full, 0)

	claim := s.createClaim("")
	pod := s.createPod(claim, func(spec *v1.PodSpec) { spec.Affinity = rig.Prefer(full.Name) })
	running, err := s.AwaitRunning(s.ctx, pod.Name, "")
	s.must(err)
	node := s.NodeNamed(running.Spec.NodeName)
	if node == full {
		t.Fatalf("the pod is on %s, which is full", node.Name)
	}
	if made := s.nodesThatReturned("CreateVolume", "OK", claim); !slices.Equal(made, []string{node.Name}) {
		t.Errorf("the volume was made on %v, and its pod is on %s", made, node.Name)
	}
	s.awaitFreeGiB(node, 1)

	s.deletePod(pod)
	s.unprovision(claim, filling)
	if deleted := s.nodesThatReturned("DeleteVolume", "OK", claim); !slices.Equal(deleted, []string{node.Name}) {
		t.Errorf("the volume was made on %s and deleted on %v", node.Name, deleted)
	}
	s.awaitFreeGiB(node, 2)
	s.awaitFreeGiB(full, 2)
	s.must(attacher.Stop())

	s.must(s.Sidecars[0].Stop())
	s.must(s.Client.CoreV1().Pods(rig.SidecarNamespace).Delete(s.ctx, s.NodePod(full), metav1.DeleteOptions{}))
	s.awaitFreeGiB(full, -1)
	if freeGiB := s.freeGiB(node); freeGiB != 2 {
		t.Errorf("%s has %d GiB after another node's pod was deleted, want 2", node.Name, freeGiB)
	}
}

// A node's provisioner is killed during CreateVolume and the claim is deleted. Other nodes ignore the
// volume even after a restart. The next provisioner on the same node finds it.
func TestNodeDeploymentJournalPerNode(t *testing.T) {
	s := newPerNode(t, 10)
	s.createClass(waitForFirstConsumer)
	first, second := s.Nodes[0], s.Nodes[1]
	fault, err := first.Driver.Inject(s.ctx, simctl.Fault{Method: "CreateVolume", Hang: true, Effect: true, Detach: true})
	s.must(err)
	claim := s.createClaim("-begun", withSelectedNode(first))
	s.await("the call is under way", func() bool { return len(s.callsTo(first.Driver, "CreateVolume", claim)) == 1 })
	s.Sidecars[0].Kill()
	s.must(first.Driver.Clear(s.ctx, fault)) // it lands now
	s.await("the volume is there", func() bool { return s.volumeExists(claim) })
	s.deleteClaim(claim)

	s.must(s.Sidecars[1].Stop())
	s.start(second)
	// Provisioning a claim proves that the replica has read its journal.
	other := s.createClaim("-other", withSelectedNode(second))
	if pv := s.awaitBound(other); !topology.Matches(pv.Spec.NodeAffinity, zones[second.Name]) {
		t.Errorf("the volume that the scheduler chose %s for has affinity %v", second.Name, pv.Spec.NodeAffinity)
	}
	for _, n := range s.Nodes[1:] {
		if calls := append(s.callsTo(n.Driver, "CreateVolume", claim), s.callsTo(n.Driver, "DeleteVolume", claim)...); len(calls) > 0 {
			t.Errorf("%s resumed an operation of %s: %v", n.Name, first.Name, calls)
		}
	}
	if !s.volumeExists(claim) {
		t.Error("the volume was deleted while its node's provisioner was down")
	}
	s.start(first)
	s.removeKept(claim)
	if nodes := s.nodesThatReturned("DeleteVolume", "OK", claim); !slices.Contains(nodes, first.Name) {
		t.Errorf("the volume was deleted on %v", nodes)
	}
	pages, err := s.Client.CoreV1().ConfigMaps(rig.SidecarNamespace).List(s.ctx, metav1.ListOptions{})
	s.must(err)
	var journals []string
	for i := range pages.Items {
		if strings.HasPrefix(pages.Items[i].Name, "ha-sidecar-journal-") {
			journals = append(journals, pages.Items[i].Name)
		}
	}
	want := []string{}
	for _, n := range s.Nodes {
		want = append(want, "ha-sidecar-journal-sim-csi-ha-sidecar-io."+n.Name+"-0")
	}
	if !slices.Equal(journals, want) {
		t.Errorf("the journals are %v, want %v", journals, want)
	}
	s.unprovision(other)
}
