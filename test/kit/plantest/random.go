package plantest

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"pgregory.net/rapid"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// The fences of a sidecar, and the policies of ha-sidecar cluster.
var (
	SidecarFences = []string{"detach", "network", "none"}
	ClusterFences = []string{"power drivers=all", "none drivers=all"}
	AllFences     = slices.Concat(SidecarFences, ClusterFences)
)

// DrawCluster makes a random small cluster with one of the fences, broken in random places.
func DrawCluster(t *rapid.T, fences []string, faultyVolumes bool) *World {
	w := New()
	pick := func(label string, options ...string) string { return rapid.SampledFrom(options).Draw(t, label) }
	fault := func(label string, options ...string) string {
		if !faultyVolumes {
			return ""
		}
		return pick(label, slices.Concat(make([]string, 3*len(options)), options)...)
	}
	w.Add("policy fence="+pick("fence", fences...)+" max-failing-nodes="+pick("share", "100%", "20%", "50%", "2")+
		" moves-per-minute="+pick("rate", "120", "1", "3")+" "+pick("trust", "", "trust-node-deletion"),
		"driver "+pick("driver", "", "", "", "attach-not-required"))
	ofOther := []string{"driver=" + OtherDriver}
	if w.Policy.Drivers.IsCluster() {
		w.Add("other-driver "+pick("other driver", "attach-not-required", "", "attach-not-required", "sidecar"), "obstacle "+pick("obstacle", "nowhere", "n0", "n1"))
		ofOther = append(ofOther, ofOther[0], ofOther[0]+" fs=nfs")
	}
	states := rapid.SliceOfN(rapid.SampledFrom([]string{
		"", "not-ready", "", "off", "", "deleted", "not-ready cordoned", "cordoned", "held", "held-for=v0", "without-driver",
	}), 1, 7).Draw(t, "nodes")
	for i, state := range states {
		if state != "deleted" {
			w.Add(fmt.Sprintf("node n%d %s", i, state))
		}
	}
	node := func() int { return rapid.IntRange(0, len(states)-1).Draw(t, "on") }
	volumes := rapid.IntRange(1, 8).Draw(t, "volumes")
	for i := range volumes {
		w.Add(fmt.Sprintf("volume v%d modes=%s %s %s", i, pick("modes", "RWO", "RWX"),
			pick("volume", append([]string{"", "", "", "fs=nfs"}, ofOther...)...), fault("volume fault", "unclaimed", "handle=h-v0")))
	}
	for i := range rapid.IntRange(1, 10).Draw(t, "pods") {
		on := node()
		var uses []string
		for _, u := range rapid.SliceOfNDistinct(rapid.IntRange(0, volumes-1), 1, min(3, volumes), rapid.ID[int]).Draw(t, "uses") {
			uses = append(uses, fmt.Sprintf("v%d%s", u, pick("mount", "", "", ":ro")))
			if pv := w.Volumes[fmt.Sprint("v", u)]; Attaches(w, pv) && fault("attachment", "missing") == "" {
				w.Add(fmt.Sprintf("attached v%d n%d driver=%s", u, on, pv.Spec.CSI.Driver))
			}
			if state := states[on]; state == "off" || state == "deleted" || strings.HasPrefix(state, "not-ready") {
				w.Add(fmt.Sprintf("verdict v%d n%d source=node", u, on))
			} else if rapid.Bool().Draw(t, "fails") {
				w.Add(fmt.Sprintf("verdict v%d n%d %s", u, on, pick("verdict", "", "", "unconfirmed", "stalled")))
			}
		}
		w.Add(fmt.Sprintf("pod p-%d on=n%d uses=%s %s", i, on, strings.Join(uses, ","), DrawTraits(t, fmt.Sprintf("n%d", on))))
	}
	for range rapid.IntRange(0, 4).Draw(t, "verdicts") {
		if verdict := fault("verdict fault", "remount", "unconfirmed", "suspect=1m", "state=Degraded", "state=DataLoss", "state=Healthy"); verdict != "" {
			w.Add(fmt.Sprintf("verdict v%d %s %s", rapid.IntRange(0, volumes-1).Draw(t, "failing"), pick("from", fmt.Sprintf("n%d", node()), "everywhere"), verdict))
		}
	}
	return w
}

// DrawTraits returns up to two things that may keep a pod on its node.
func DrawTraits(t *rapid.T, node string) string {
	return strings.Join(rapid.SliceOfN(rapid.SampledFrom([]string{
		"has=emptyDir", "has=hostPath", "owner=ReplicaSet/r", OptOut, "owner=DaemonSet/d", "owner=none", "has=hostPath:ro",
		"selector=kubernetes.io/hostname=" + node, "phase=Pending", "phase=Succeeded", "stop=10s", "stop=-1h",
	}), 0, 2).Draw(t, "traits"), " ")
}

// Incident is a random cluster, and a failure of one of its nodes that has yet to happen.
type Incident struct {
	*World
	Node    string
	Failure status.Failure
}

// DrawIncident adds to drawCluster what matters to a forecast. Most of its clusters have no failure yet. If a
// cluster is short of capacity, only the node "spare" has any, so that the scheduler's choice does not matter.
func DrawIncident(t *rapid.T) Incident {
	w := DrawCluster(t, AllFences, rapid.Bool().Draw(t, "faulty volumes"))
	pick := func(label string, options ...string) string { return rapid.SampledFrom(options).Draw(t, label) }
	node := w.Pods["default/p-0"].Spec.NodeName
	healthy := pick("failures so far", "none", "some", "none") == "none"
	revive := healthy || w.Nodes[node] == nil || len(w.CSINodes[node].Spec.Drivers) == 0
	for _, key := range slices.SortedFunc(maps.Keys(w.Verdicts), compareKeys) {
		if healthy && key.Node != "" || revive && key.Node == node {
			w.Add("remove verdict "+strings.TrimPrefix(string(key.Handle), "h-")+" "+key.Node, "node "+key.Node)
		}
	}
	if revive {
		w.Add("node " + node + " " + pick("state", "", "cordoned", "", "held-for=v0", ""))
	}
	for i := range rapid.IntRange(0, 4).Draw(t, "ordinary pods") {
		w.Add(fmt.Sprintf("volume own%d fs=nfs", i), fmt.Sprintf("pod db-%d on=%s uses=own%[1]d", i, node))
		if *w.Driver.Spec.AttachRequired {
			w.Add(fmt.Sprintf("attached own%d %s", i, node))
		}
	}
	w.Add(pick("limit", "policy max-failing-nodes=100%", ""), pick("scope", "", "", "policy scope=opt-in", ""),
		pick("namespace", "", "namespace default label="+volume.ScopeKey+"=enabled"),
		pick("hold", "", "node held held-for=v0:fenced", ""), "node spare")
	if places := pick("places", "", "", "1", "2", ""); places != "" {
		for _, n := range w.Nodes {
			n.Status.Allocatable[v1.ResourcePods] = resource.MustParse("0")
		}
		w.Add("node spare places=" + places)
	}
	return Incident{w, node, rapid.SampledFrom([]status.Failure{status.LostPath, status.DeadNode}).Draw(t, "failure")}
}

// Strike makes the failure happen, and adds the verdicts that health then gives.
func (in Incident) Strike() {
	source, node := volume.SourceNodeMonitor, in.Nodes[in.Node]
	if in.Failure == status.DeadNode {
		node.Status.Conditions[0].Status = v1.ConditionUnknown
	}
	if !IsReady(node) {
		source = volume.SourceNode
	}
	for _, pod := range in.Pods {
		for _, claim := range kube.ClaimNames(pod) {
			key := volume.Key{Handle: volume.Handle(in.Volumes[claim].Spec.CSI.VolumeHandle), Node: in.Node}
			if in.Policy.Drivers.IsCluster() {
				key.Handle = volume.Handle("h-" + claim) // see listVerdicts
			} else if !IsOurs(in.World, in.Volumes[claim]) {
				continue
			}
			old := in.Verdicts[key]
			if pod.Spec.NodeName != in.Node || kube.Finished(pod) || old.State == volume.StateDataLoss {
				continue
			}
			v := volume.Verdict{Key: key, State: volume.StateInaccessible, Confirmed: true, Since: in.Now, ConfirmedAt: in.Now, Source: source}
			if old.FailsFromNode() && !old.Suspect() {
				v.Since, v.ConfirmedAt = old.Since, old.ConfirmedAt
			}
			in.Verdicts[key] = v
		}
	}
}

// OutcomeOf returns a pod's forecast for the incident's failure.
func (in Incident) OutcomeOf(p status.Pod) status.Outcome {
	if in.Failure == status.DeadNode {
		return p.DeadNode
	}
	return p.LostPath
}

// IsReady judges a node independently of the product's code, as the functions below do.
func IsReady(node *v1.Node) bool {
	return node != nil && node.Status.Conditions[0].Status == v1.ConditionTrue
}

// IsOff reports whether the machine of a node, which is nil if it was deleted, counts as off.
func IsOff(w *World, node *v1.Node) bool {
	if node == nil {
		return w.Policy.TrustNodeDeletion
	}
	return slices.ContainsFunc(node.Spec.Taints, func(t v1.Taint) bool { return t.Key == v1.TaintNodeOutOfService })
}

// Attaches reports whether a volume's driver has attachments.
func Attaches(w *World, pv *v1.PersistentVolume) bool {
	if pv.Spec.CSI.Driver == OtherDriver {
		return w.Other == nil || *w.Other.Spec.AttachRequired
	}
	return *w.Driver.Spec.AttachRequired
}

// IsOurs is false for the other driver, unless ha-sidecar cluster covers it.
func IsOurs(w *World, pv *v1.PersistentVolume) bool {
	return pv.Spec.CSI.Driver == Driver || w.Other != nil && !w.Sidecars[OtherDriver]
}
