package plan_test

import (
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/plantest"
)

// apart makes the pods labelled app=db share no node.
func apart(pod *v1.Pod) {
	pod.Labels["app"] = "db"
	pod.Spec.Affinity = &v1.Affinity{PodAntiAffinity: &v1.PodAntiAffinity{RequiredDuringSchedulingIgnoredDuringExecution: []v1.PodAffinityTerm{{
		TopologyKey: v1.LabelHostname, LabelSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "db"}},
	}}}}
}

// Three replicas on three nodes. The one whose
// volume fails has nowhere to go until a node is free.
func TestReplicaWithAntiAffinity_B1(t *testing.T) {
	w := plantest.Base("pod db-1 on=n2", "pod db-2 on=n3")
	for _, name := range []string{"db-0", "db-1", "db-2"} {
		apart(w.Pods["default/"+name])
	}
	a, _ := answerTo(w.Decide(), "data", "n1")
	if a.Action != move.Refuses || a.Primary().Reason != move.NowhereToGo || !strings.Contains(a.Message(), "n2 runs pod default/db-1, with which the pod may not share a node") {
		t.Errorf("every node taken: %s %+v", a.Action, a.Findings)
	}
	wantAnswer(t, w.Add("remove pod db-2").Decide(), "data", move.Permits)
}

// Two volumes fail in one second, and the other
// nodes have capacity for one pod.
func TestMovesCountForEachOther_B1(t *testing.T) {
	w := plantest.Base("remove node n3", "volume logs", "pod web-0 on=n1 uses=logs owner=StatefulSet/web", "attached logs n1", "verdict logs n1")
	w.Nodes["n2"].Status.Allocatable[v1.ResourceCPU] = resource.MustParse("1")
	plantest.RequestCPU(w.Pods["default/db-0"], "700m")
	plantest.RequestCPU(w.Pods["default/web-0"], "700m")
	d := w.Decide()
	first, _ := answerTo(d, "data", "n1")
	second, _ := answerTo(d, "logs", "n1")
	if first.Action != move.Permits || second.Action != move.Refuses || second.Primary().Reason != move.NowhereToGo {
		t.Errorf("Ready: %s %v, %s %v", first.Action, codes(first), second.Action, codes(second))
	}
	// On a failed node both pods are already down, so each is checked on its own.
	d = w.Add("node n1 not-ready").Decide()
	second, _ = answerTo(d, "logs", "n1")
	if second.Action != move.Permits {
		t.Errorf("not Ready: %s %+v", second.Action, second.Findings)
	}
}

// Nodes that lose power together become Unknown one after the other.
func TestMoveWaitsWhileItsPodCouldLandOnAnOverdueNode(t *testing.T) {
	const noticed = "node n2 not-ready taint=node.kubernetes.io/unreachable:NoSchedule"
	for name, tc := range map[string]struct {
		lines []string
		after time.Duration
		want  move.Reason
	}{
		"Kubernetes has not noticed":      {nil, 44 * time.Second, move.NoFreeNode},
		"the pod's own machine is off":    {[]string{"node n1 off"}, 0, move.NoFreeNode},
		"Kubernetes never notices":        {nil, 45 * time.Second, move.MayMove},
		"Kubernetes has noticed":          {[]string{noticed}, 0, move.MayMove},
		"the node renews its Lease again": {[]string{"overdue n1"}, 0, move.MayMove},
		"the pod cannot run there":        {[]string{"volume data nodes=n1,n3"}, 0, move.MayMove},
		"its Node was deleted":            {[]string{"remove node n2"}, 0, move.MayMove},
	} {
		t.Run(name, func(t *testing.T) {
			w := plantest.Dead("policy max-failing-nodes=100%", "overdue n1 n2")
			wantAnswer(t, w.Decide(), "data", move.Delays, move.NoFreeNode)
			w.Now = w.Now.Add(tc.after)
			if a, _ := answerTo(w.Add(tc.lines...).Decide(), "data", "n1"); a.Primary().Reason != tc.want {
				t.Errorf("%s %v, want %s", a.Action, codes(a), tc.want)
			}
		})
	}
}

func TestOverdueNodeStopsNoMoveThatHasBegun(t *testing.T) {
	w := plantest.Dead()
	w.Decide()
	wantAnswer(t, w.Add("overdue n1 n2").Decide(), "data", move.Permits)
}

// A volume of an in-tree plugin that the driver has taken
// over is moved like the driver's own. A static one has no annotation that says so.
func TestMigratedVolume_D9(t *testing.T) {
	const driver = "pd.csi.storage.gke.io"
	w := plantest.Base()
	pv := w.Volumes["data"]
	pv.Labels = map[string]string{v1.LabelTopologyZone: "z"}
	pv.Spec.CSI, pv.Spec.GCEPersistentDisk = nil, &v1.GCEPersistentDiskVolumeSource{PDName: "disk"}
	w.Policy.Drivers, w.Driver.Name = volume.OneDriver(driver), driver
	w.Attachments["va-data-n1"].Spec.Attacher = driver
	for _, csiNode := range w.CSINodes {
		csiNode.Spec.Drivers = []storagev1.CSINodeDriver{{Name: driver}}
	}
	s := w.Snapshot()
	s.Verdicts[0].Key.Handle = "projects/UNSPECIFIED/zones/z/disks/disk"
	d := plantest.Decide(s, w.Now)
	if a := d.Answers[0]; a.Action != move.Permits || a.PV != "data" || len(a.Closure.Pods) != 1 {
		t.Errorf("%s of PersistentVolume %q: %+v", a.Action, a.PV, a.Findings)
	}
}

// A move must leave a node for each pending pod that has a volume of the driver, and such a node must run the driver.
func TestDestinationOfAPendingPod(t *testing.T) {
	const pending = "pod new-0 uses=new phase=Pending"
	for name, tc := range map[string]struct {
		lines []string
		want  move.Effect
	}{
		"another node fits":             {[]string{pending}, move.Permits},
		"that node lacks the driver":    {[]string{pending, "node n2 without-driver"}, move.Delays},
		"that node is held":             {[]string{pending, "node n2 held"}, move.Delays},
		"the pod needs no driver there": {[]string{"pod job phase=Pending", "node n2 without-driver"}, move.Permits},
	} {
		w := plantest.Base("policy max-failing-nodes=100%", "volume new nodes=n1,n2").Add(tc.lines...)
		if a, _ := answerTo(w.Decide(), "data", "n1"); a.Action != tc.want {
			t.Errorf("%s: %s %v, want %s", name, a.Action, codes(a), tc.want)
		}
	}
}
