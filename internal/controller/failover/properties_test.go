package failover

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"pgregory.net/rapid"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/budget"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// The fences of a sidecar, and the policies of ha-sidecar cluster.
var (
	sidecarFences = []string{"detach", "network", "none"}
	clusterFences = []string{"power drivers=all", "none drivers=all"}
	allFences     = slices.Concat(sidecarFences, clusterFences)
)

// drawWorld makes a random small cluster, broken in random places.
func drawWorld(t *rapid.T) *world { return drawCluster(t, allFences, true) }

// drawRoomyWorld makes a random cluster with no limits, room for every pod that is not pinned, and volumes
// that are in order but for their paths.
func drawRoomyWorld(t *rapid.T, fences []string) *world {
	return drawCluster(t, fences, false).add("node spare", "policy max-failing-nodes=100% moves-per-minute=1000")
}

func drawCluster(t *rapid.T, fences []string, faultyVolumes bool) *world {
	w := newWorld()
	pick := func(label string, options ...string) string { return rapid.SampledFrom(options).Draw(t, label) }
	fault := func(label string, options ...string) string {
		if !faultyVolumes {
			return ""
		}
		return pick(label, slices.Concat(make([]string, 3*len(options)), options)...)
	}
	w.add("policy fence="+pick("fence", fences...)+" max-failing-nodes="+pick("share", "100%", "20%", "50%", "2")+
		" moves-per-minute="+pick("rate", "120", "1", "3")+" "+pick("trust", "", "trust-node-deletion"),
		"driver "+pick("driver", "", "", "", "attach-not-required"))
	ofOther := []string{"driver=" + otherDriver}
	if w.policy.Drivers.IsCluster() {
		w.add("other-driver "+pick("other driver", "attach-not-required", "", "attach-not-required", "sidecar"), "obstacle "+pick("obstacle", "nowhere", "n0", "n1"))
		ofOther = append(ofOther, ofOther[0], ofOther[0]+" fs=nfs")
	}
	states := rapid.SliceOfN(rapid.SampledFrom([]string{
		"", "not-ready", "", "off", "", "deleted", "not-ready cordoned", "cordoned", "held", "held-for=v0", "without-driver",
	}), 1, 7).Draw(t, "nodes")
	for i, state := range states {
		if state != "deleted" {
			w.add(fmt.Sprintf("node n%d %s", i, state))
		}
	}
	node := func() int { return rapid.IntRange(0, len(states)-1).Draw(t, "on") }
	volumes := rapid.IntRange(1, 8).Draw(t, "volumes")
	for i := range volumes {
		w.add(fmt.Sprintf("volume v%d modes=%s %s %s", i, pick("modes", "RWO", "RWX"),
			pick("volume", append([]string{"", "", "", "fs=nfs"}, ofOther...)...), fault("volume fault", "unclaimed", "handle=h-v0")))
	}
	for i := range rapid.IntRange(1, 10).Draw(t, "pods") {
		on := node()
		var uses []string
		for _, u := range rapid.SliceOfNDistinct(rapid.IntRange(0, volumes-1), 1, min(3, volumes), rapid.ID[int]).Draw(t, "uses") {
			uses = append(uses, fmt.Sprintf("v%d%s", u, pick("mount", "", "", ":ro")))
			if pv := w.volumes[fmt.Sprint("v", u)]; attaches(w, pv) && fault("attachment", "missing") == "" {
				w.add(fmt.Sprintf("attached v%d n%d driver=%s", u, on, pv.Spec.CSI.Driver))
			}
			if state := states[on]; state == "off" || state == "deleted" || strings.HasPrefix(state, "not-ready") {
				w.add(fmt.Sprintf("verdict v%d n%d source=node", u, on))
			} else if rapid.Bool().Draw(t, "fails") {
				w.add(fmt.Sprintf("verdict v%d n%d %s", u, on, pick("verdict", "", "", "unconfirmed", "stalled")))
			}
		}
		w.add(fmt.Sprintf("pod p-%d on=n%d uses=%s %s", i, on, strings.Join(uses, ","), drawTraits(t, fmt.Sprintf("n%d", on))))
	}
	for range rapid.IntRange(0, 4).Draw(t, "verdicts") {
		if verdict := fault("verdict fault", "remount", "unconfirmed", "suspect=1m", "state=Degraded", "state=DataLoss", "state=Healthy"); verdict != "" {
			w.add(fmt.Sprintf("verdict v%d %s %s", rapid.IntRange(0, volumes-1).Draw(t, "failing"), pick("from", fmt.Sprintf("n%d", node()), "everywhere"), verdict))
		}
	}
	return w
}

// drawTraits returns up to two things that may keep a pod on its node.
func drawTraits(t *rapid.T, node string) string {
	return strings.Join(rapid.SliceOfN(rapid.SampledFrom([]string{
		"has=emptyDir", "has=hostPath", "owner=ReplicaSet/r", optOut, "owner=DaemonSet/d", "owner=none", "has=hostPath:ro",
		"selector=kubernetes.io/hostname=" + node, "phase=Pending", "phase=Succeeded", "stop=10s", "stop=-1h",
	}), 0, 2).Draw(t, "traits"), " ")
}

// freeze returns a deep copy without the fences, whose functions cannot be compared.
func freeze(s Snapshot) Snapshot {
	c := s
	c.Verdicts = slices.Clone(s.Verdicts)
	if s.CSIDriver != nil {
		c.CSIDriver = s.CSIDriver.DeepCopy()
	}
	if s.CSIDrivers != nil {
		c.CSIDrivers = copied(s.CSIDrivers, (*storagev1.CSIDriver).DeepCopy)
	}
	c.Sidecars = maps.Clone(s.Sidecars)
	c.Nodes = copied(s.Nodes, (*v1.Node).DeepCopy)
	c.CSINodes = copied(s.CSINodes, (*storagev1.CSINode).DeepCopy)
	c.Namespaces = copied(s.Namespaces, (*v1.Namespace).DeepCopy)
	c.Volumes = copied(s.Volumes, (*v1.PersistentVolume).DeepCopy)
	c.Claims = copied(s.Claims, (*v1.PersistentVolumeClaim).DeepCopy)
	c.Pods = copied(s.Pods, func(pods []*v1.Pod) (out []*v1.Pod) {
		for _, pod := range pods {
			out = append(out, pod.DeepCopy())
		}
		return out
	})
	c.Attachments = copied(s.Attachments, func(vas []*storagev1.VolumeAttachment) (out []*storagev1.VolumeAttachment) {
		for _, va := range vas {
			out = append(out, va.DeepCopy())
		}
		return out
	})
	c.Fences = nil
	c.Memory = Memory{
		Ledger: budget.Ledger{
			Breakers: maps.Clone(s.Memory.Breakers), Machines: s.Memory.Machines, Trials: slices.Clone(s.Memory.Trials),
			Spent: slices.Clone(s.Memory.Spent), Grants: maps.Clone(s.Memory.Grants), Workloads: maps.Clone(s.Memory.Workloads),
		},
		Cleared: maps.Clone(s.Memory.Cleared), Idle: maps.Clone(s.Memory.Idle), MountHolds: maps.Clone(s.Memory.MountHolds), MountTries: maps.Clone(s.Memory.MountTries),
	}
	return c
}

func copied[K comparable, V any](m map[K]V, deep func(V) V) map[K]V {
	out := map[K]V{}
	for k, v := range m {
		out[k] = deep(v)
	}
	return out
}

// The same snapshot, in whatever order, gives the same
// decision, and is left as it was.
func TestDecideIsPure(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := drawWorld(t)
		w.decide() // so that there is a Memory that could be modified
		w.now = w.now.Add(time.Duration(rapid.IntRange(0, 120).Draw(t, "pause")) * time.Second)
		s := w.snapshot()
		before := freeze(s)
		one := decide(s, w.now)
		if diff := cmp.Diff(before, freeze(s), cmpopts.EquateComparable(volume.Drivers{})); diff != "" {
			t.Fatalf("the snapshot was changed:\n%s", diff)
		}
		rng := rand.New(rand.NewPCG(1, uint64(len(s.Verdicts))))
		rng.Shuffle(len(s.Verdicts), func(i, j int) { s.Verdicts[i], s.Verdicts[j] = s.Verdicts[j], s.Verdicts[i] })
		for _, pods := range s.Pods {
			rng.Shuffle(len(pods), func(i, j int) { pods[i], pods[j] = pods[j], pods[i] })
		}
		for _, vas := range s.Attachments {
			rng.Shuffle(len(vas), func(i, j int) { vas[i], vas[j] = vas[j], vas[i] })
		}
		if diff := cmp.Diff(one, decide(s, w.now)); diff != "" {
			t.Fatalf("another order, another decision:\n%s", diff)
		}
	})
}

// Whatever happens, pods leave no more nodes than
// may fail, and none at all once more than that fail, but for trials and machines that are off.
func TestNodeLimitIsNeverExceeded(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := drawWorld(t)
		for _, pv := range w.volumes { // each driver has its own limit
			if pv.Spec.CSI != nil && w.policy.Drivers.IsCluster() {
				pv.Spec.CSI.Driver = testDriver
			}
		}
		for range 4 {
			d := w.decide()
			from := slices.DeleteFunc(slices.Concat(movedFrom(d), switchedOff(d)), func(name string) bool {
				return nodestate.Of(w.nodes[name], nodestate.LeaseRenewed, nodestate.Trust{}).IsStopped()
			})
			if d.Brake.Limit >= 0 && (len(from) > d.Brake.Limit || len(from) > 0 && len(d.Brake.Failing) > d.Brake.Limit && d.Brake.State != BreakerHalfOpen) {
				t.Fatalf("moves off %v, %v fail, %d may, in\n%s\n%s", from, d.Brake.Failing, d.Brake.Limit, strings.Join(w.lines, "\n"), renderDecision(d, w.now))
			}
			if d.Brake.Limit >= 0 && d.Brake.Carriers > 2 && 2*d.Brake.Limit >= d.Brake.Carriers {
				t.Fatalf("%d of %d nodes may fail", d.Brake.Limit, d.Brake.Carriers)
			}
			w.now = w.now.Add(time.Duration(rapid.IntRange(1, 400).Draw(t, "pause")) * time.Second)
			w.add(fmt.Sprintf("verdict v0 n%d", rapid.IntRange(0, len(w.nodes)).Draw(t, "next")))
		}
	})
}

func TestCordonedNodeCountsWhileItsPodWouldLeaveForANewNode(t *testing.T) {
	d := cluster("node n3 places=0", "node n1 not-ready", "verdict data n1 source=node", "pod db-0 on=n1 uses=data stop=10s",
		"node n2 not-ready cordoned", "volume more", "attached more n2", "verdict more n2 source=node", "pod web on=n2 uses=more stop=10s").decide()
	if from := movedFrom(d); len(from) > 0 {
		t.Errorf("moves off %v, while %v fail", from, d.Brake.Failing)
	}
}

func TestTrialDoesNotPassWhileItsPodIsStillOnItsNode(t *testing.T) {
	for _, failure := range [][2]string{{"not-ready", "source=node"}, {"", ""}, {"", "stalled age=1h"}} {
		w := cluster("node n1 "+failure[0], "verdict data n1 "+failure[1],
			"node n2 "+failure[0], "volume more", "attached more n2", "verdict more n2 "+failure[1], "pod web on=n2 uses=more")
		for range 8 {
			w.decide()
			w.now = w.now.Add(time.Minute)
		}
		if d := w.decide(); d.Brake.Trials != 1 || len(movedFrom(d)) != 1 {
			t.Errorf("%v: %s", failure, renderDecision(d, w.now))
		}
	}
}

// Proof that the machine is off, a fence, or a better report never keeps a pod that moved without it. Nor
// does a stricter limit move one that stayed.
func TestMoreEvidenceNeverMovesLess(t *testing.T) {
	eachVerdict := func(change func(*volume.Verdict)) func(*world) {
		return func(w *world) {
			for key, v := range w.verdicts {
				change(&v)
				w.verdicts[key] = v
			}
		}
	}
	lines := func(lines ...string) func(*world) { return func(w *world) { w.add(lines...) } }
	fences := map[string][]string{"a volume fence": sidecarFences, "a network fence": sidecarFences, "a power fence": clusterFences}
	for name, tc := range map[string]struct{ less, more func(*world) }{
		"a power fence":     {lines("policy fence=none"), lines("policy fence=power")},
		"a volume fence":    {lines("policy fence=none"), lines("policy fence=detach")},
		"a network fence":   {lines("policy fence=none"), lines("policy fence=network")},
		"trust in deletion": {lines(), lines("policy trust-node-deletion")},
		"machines are off": {lines(), func(w *world) {
			for name, node := range w.nodes {
				if !isReady(node) {
					w.add("node " + name + " off")
					w.nodes[name].Spec.Unschedulable = node.Spec.Unschedulable
				}
			}
		}},
		"confirmation":        {lines(), eachVerdict(func(v *volume.Verdict) { v.Confirmed = true })},
		"errors after stalls": {lines(), eachVerdict(func(v *volume.Verdict) { v.Stalled = false })},
		"network filesystems": {lines(), eachVerdict(func(v *volume.Verdict) { v.OnNetwork = true })},
		"no limits":           {lines("policy max-failing-nodes=1 moves-per-minute=1"), lines("policy max-failing-nodes=100% moves-per-minute=1000")},
	} {
		t.Run(name, rapid.MakeCheck(func(t *rapid.T) {
			among, ok := fences[name]
			if !ok {
				among = allFences
			}
			w := drawRoomyWorld(t, among)
			tc.less(w)
			before := movedPods(decide(w.snapshot(), w.now))
			tc.more(w)
			d := decide(w.snapshot(), w.now)
			after := movedPods(d)
			// A closure that has grown may wait for a pod that its kubelet is stopping.
			for _, a := range d.Answers {
				if against := a.Against(); len(against) > 0 && !slices.ContainsFunc(against, func(r Reason) bool { return r.Code != CodeBeingStopped }) {
					for _, pod := range a.Closure.Pods {
						after = append(after, pod.Name)
					}
				}
			}
			for _, pod := range before {
				if !slices.Contains(after, pod) {
					t.Fatalf("%s no longer moves:\n%s", pod, renderDecision(d, w.now))
				}
			}
		}))
	}
}

// A pod with a volume of its own changes no other pod's outcome, unless it opts out of a fence for the whole node.
func TestPodThatSharesNothingChangesNoOtherOutcome(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := drawRoomyWorld(t, allFences)
		outcomes := func() map[volume.Key]string {
			all := map[volume.Key]string{}
			for _, a := range decide(w.snapshot(), w.now).Answers {
				if !strings.HasSuffix(string(a.Key.Handle), "h-own") {
					all[a.Key] = fmt.Sprint(a.Action, codes(a), renderClosure(a.Closure))
				}
			}
			return all
		}
		before := outcomes()
		node := w.pods["default/p-0"].Spec.NodeName
		hasLostAll := func() bool { return planNode(newClusterView(w.snapshot(), w.now), node).lostStorage }
		hadLostAll := hasLostAll()
		traits := drawTraits(t, node)
		if w.fence == fenceNetwork || w.fence == fencePower {
			traits = strings.ReplaceAll(traits, optOut, "")
		}
		w.add("volume own", "pod a-0 on="+node+" uses=own "+traits)
		w.add(rapid.SliceOf(rapid.SampledFrom([]string{
			"attached own " + node, "verdict own " + node, "verdict own everywhere", "volume own unclaimed", "volume own without-cluster", "remove claim own",
		})).Draw(t, "its volume")...)
		after := outcomes()
		// The network fence cuts off a node that responds only if it has lost all volumes, including this pod's (ADR 61).
		for key := range before {
			if key.Node == node && hadLostAll != hasLostAll() {
				delete(before, key)
				delete(after, key)
			}
		}
		if diff := cmp.Diff(before, after); diff != "" {
			t.Fatalf("outcomes (-without +with the pod):\n%s", diff)
		}
	})
}

// hacontroller force-deletes the pods of a plan at once if their node is down. On a Ready node it does so if
// they do not stop, there is a fence for single volumes, and the plan does not forbid it.
func TestNoPodIsForcedWhileItCanWrite(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := drawWorld(t).add("node spare", "policy max-failing-nodes=100% moves-per-minute=1000")
		for _, a := range w.decide().Answers {
			node := w.nodes[a.Key.Node]
			canForce := !isReady(node) || w.fence == fenceDetach && *w.driver.Spec.AttachRequired && a.Closure.NoFence == ""
			if a.Action != ActionMove || isOff(w, node) || !canForce {
				continue
			}
			fenced := map[string]bool{}
			for _, target := range a.Closure.Targets() {
				fenced[target.PV] = fencesVolumes(w) && target.VolumeAttachmentUID != ""
			}
			for _, ref := range a.Closure.Pods {
				for _, name := range writableBy(w.pods["default/"+ref.Name]) {
					if !fenced[name] {
						t.Fatalf("%s can be forced while it writes %s: %+v", ref.Name, name, a)
					}
				}
			}
		}
	})
}

// The functions below judge the objects of drawWorld independently of the product's code.

func isReady(node *v1.Node) bool {
	return node != nil && node.Status.Conditions[0].Status == v1.ConditionTrue
}

func isOff(w *world, node *v1.Node) bool {
	if node == nil {
		return w.policy.TrustNodeDeletion
	}
	return slices.ContainsFunc(node.Spec.Taints, func(t v1.Taint) bool { return t.Key == v1.TaintNodeOutOfService })
}

func fencesVolumes(w *world) bool {
	return w.fence == fenceDetach || w.fence == fenceNetwork
}

func attaches(w *world, pv *v1.PersistentVolume) bool {
	if pv.Spec.CSI.Driver == otherDriver {
		return w.other == nil || *w.other.Spec.AttachRequired
	}
	return *w.driver.Spec.AttachRequired
}

// isOurs is false for the other driver, unless ha-sidecar cluster covers it.
func isOurs(w *world, pv *v1.PersistentVolume) bool {
	return pv.Spec.CSI.Driver == testDriver || w.other != nil && !w.sidecars[otherDriver]
}

// writableBy names the PersistentVolumes and host paths that a pod can write.
func writableBy(pod *v1.Pod) (names []string) {
	for i, vol := range pod.Spec.Volumes {
		switch {
		case pod.Spec.Containers[0].VolumeMounts[i].ReadOnly || pod.Status.Phase == v1.PodSucceeded:
		case vol.PersistentVolumeClaim != nil:
			names = append(names, vol.PersistentVolumeClaim.ClaimName)
		case vol.HostPath != nil:
			names = append(names, vol.HostPath.Path)
		}
	}
	return names
}

// handlesOf lists the pod's volumes of the driver.
func handlesOf(w *world, pod *v1.Pod) (handles []volume.Handle) {
	for _, vol := range pod.Spec.Volumes {
		if claim := vol.PersistentVolumeClaim; claim != nil && isOurs(w, w.volumes[claim.ClaimName]) {
			handles = append(handles, w.policy.drivers().HandleOf(w.volumes[claim.ClaimName].Spec.CSI))
		}
	}
	return handles
}

// In no minute are more pods granted than the rate
// allows, a single closure excepted.
func TestRateIsNeverExceeded(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld("node n1", "node n2", "node n3", "volume shared modes=RWX", "attached shared n1")
		rate := rapid.IntRange(1, 5).Draw(t, "rate")
		w.add(fmt.Sprintf("policy moves-per-minute=%d", rate))
		granted := map[types.UID]time.Time{}
		for i := range rapid.IntRange(1, 25).Draw(t, "steps") {
			w.add(fmt.Sprintf("volume v%d", i), fmt.Sprintf("pod p-%d on=n1 uses=v%d", i, i),
				fmt.Sprintf("attached v%d n1", i), fmt.Sprintf("verdict v%d n1", i))
			for uid, g := range w.decide().Memory.Grants {
				if _, ok := granted[uid]; !ok && strings.HasPrefix(string(uid), "uid-p-") {
					granted[uid] = g.At
				}
			}
			for _, from := range granted {
				n := 0
				for _, at := range granted {
					if !at.Before(from) && at.Before(from.Add(time.Minute)) {
						n++
					}
				}
				if n > rate {
					t.Fatalf("%d pods within the minute from %s, %d may", n, from, rate)
				}
			}
			w.now = w.now.Add(time.Duration(rapid.IntRange(0, 40).Draw(t, "pause")) * time.Second)
		}
	})
}

// A move has the failing volume, all volumes of its pods, and nothing that they do not lead to. Every other
// pod that uses one of these volumes on the node is listed as staying.
func TestClosureIsClosedAndMinimal(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := drawWorld(t).add("node spare", "policy max-failing-nodes=100% moves-per-minute=1000")
		for _, a := range w.decide().Answers {
			if a.Action != ActionMove || !*w.driver.Spec.AttachRequired || w.other != nil && !*w.other.Spec.AttachRequired {
				continue
			}
			handles, listed := map[volume.Handle]bool{}, map[string]bool{}
			for _, v := range a.Closure.Volumes {
				handles[v.Handle] = true
				for _, pod := range v.Staying {
					listed[pod.Name] = true
				}
			}
			reached := map[volume.Handle]bool{a.Key.Handle: true}
			for range a.Closure.Pods {
				for _, ref := range a.Closure.Pods {
					if own := handlesOf(w, w.pods["default/"+ref.Name]); slices.ContainsFunc(own, func(h volume.Handle) bool { return reached[h] }) {
						listed[ref.Name] = true
						for _, handle := range own {
							reached[handle] = true
						}
					}
				}
			}
			if !maps.Equal(handles, reached) {
				t.Fatalf("the pods of %s lead to %v: %+v", a.Key, reached, a.Closure)
			}
			for _, pod := range w.pods {
				uses := pod.Spec.NodeName == a.Key.Node && slices.ContainsFunc(handlesOf(w, pod), func(h volume.Handle) bool { return handles[h] })
				if pod.Status.Phase != v1.PodSucceeded && uses != listed[pod.Name] {
					t.Fatalf("%s uses a volume: %t, but the closure is %+v", pod.Name, uses, a.Closure)
				}
			}
		}
	})
}

// A pod that moves is in one closure, whose volumes all move, and of whose answers exactly one is the lead.
func TestOneClosureOneAnswer(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		d := drawWorld(t).decide()
		for _, a := range d.Answers {
			if a.Action != ActionMove {
				continue
			}
			leads := 0
			for _, b := range d.Answers {
				same := b.Key == a.Key || slices.ContainsFunc(b.Closure.Pods, func(p PodRef) bool { return slices.Contains(a.Closure.Pods, p) })
				if same && (b.Action != ActionMove || !cmp.Equal(a.Closure, b.Closure)) {
					t.Fatalf("%s and %s disagree:\n%s", a.Key, b.Key, renderDecision(d, noon))
				}
				if same && b.Lead {
					leads++
				}
			}
			if leads != 1 {
				t.Fatalf("the closure of %s has %d leads", a.Key, leads)
			}
		}
	})
}

// A move never concerns a pod that may not be touched,
// a volume that is not attached to the node, or a pod of another node.
func TestVetoYieldsNoTargets(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := drawWorld(t)
		verdicts := newClusterView(w.snapshot(), w.now).verdicts
		for _, a := range w.decide().Answers {
			if a.Action != ActionMove {
				continue
			}
			node := w.nodes[a.Key.Node]
			if !fencesVolumes(w) && !isReady(node) && !isOff(w, node) {
				t.Fatalf("%s moves without a fence", a.PV)
			}
			for _, ref := range a.Closure.Pods {
				if why := untouchable(w.pods[ref.Namespace+"/"+ref.Name], a.Key.Node, isReady(node)); why != "" {
					t.Fatalf("%s moves pod %s, which is %s", a.PV, ref.Name, why)
				}
			}
			for _, target := range a.Closure.Targets() {
				va := w.attachments["va-"+target.PV+"-"+a.Key.Node]
				if target.Node != a.Key.Node || attaches(w, w.volumes[target.PV]) && (va == nil || va.UID != target.VolumeAttachmentUID) {
					t.Fatalf("target %+v has no attachment", target)
				}
				if !isOurs(w, w.volumes[target.PV]) {
					t.Fatalf("target %+v is another ha-sidecar's to move", target)
				}
			}
			if v := verdicts[a.Key]; !v.FailsFromNode() || v.Suspect() && !slices.Contains(codes(a), CodeAlreadyGranted) {
				t.Fatalf("%s moves for %+v", a.PV, v)
			}
			if v := verdicts[volume.Key{Handle: a.Key.Handle}]; v.State == volume.StateInaccessible || v.State == volume.StateDataLoss {
				t.Fatalf("%s moves though everywhere it is %s", a.PV, v.State)
			}
		}
	})
}

func TestMachineIsSwitchedOffOnlyIfItHasFailedAndThatFreesAPod(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := drawCluster(t, clusterFences[:1], true).add("node spare", "policy max-failing-nodes=100%")
		w.now = w.now.Add(sidecarGrace)
		for _, a := range w.decide().Answers {
			if a.Primary().Code != CodePowerOff {
				continue
			}
			node, frees, deleted := w.nodes[a.Key.Node], false, len(a.Closure.Pods) == 0
			for _, pod := range w.pods {
				here := pod.Spec.NodeName == a.Key.Node
				if here && pod.Status.Phase != v1.PodSucceeded && pod.Annotations[volume.ScopeKey] == "disabled" {
					t.Fatalf("%s is switched off under %s, which has opted out", a.Key.Node, pod.Name)
				}
				leaves := slices.ContainsFunc(a.Closure.Pods, func(p PodRef) bool { return p.UID == pod.UID }) && untouchable(pod, a.Key.Node, false) == ""
				waits := !here && pod.Status.Phase == v1.PodPending && slices.Contains(handlesOf(w, pod), a.Key.Handle)
				frees, deleted = frees || leaves || waits, deleted || leaves && pod.DeletionTimestamp != nil
			}
			if node == nil || isReady(node) || isOff(w, node) || w.obstacles[node.Name] != "" || node.Spec.Unschedulable && !deleted || !frees {
				t.Fatalf("%s is switched off, which frees a pod: %t: %+v", a.Key.Node, frees, a)
			}
		}
	})
}

// untouchable returns why a pod must not be moved, independently of the product's rules.
func untouchable(pod *v1.Pod, node string, ready bool) string {
	switch {
	case pod.Spec.NodeName != node:
		return "elsewhere"
	case len(pod.OwnerReferences) == 0 || pod.OwnerReferences[0].Kind == "DaemonSet":
		return "not recreated elsewhere"
	case pod.Annotations[volume.ScopeKey] == "disabled":
		return "opted out"
	case ready && pod.DeletionTimestamp != nil && pod.DeletionTimestamp.After(noon):
		return "being stopped"
	}
	return ""
}
