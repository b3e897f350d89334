package failover

import (
	"fmt"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/tools/cache"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// apart makes the pods labelled app=db share no node.
func apart(pod *v1.Pod) {
	pod.Labels["app"] = "db"
	pod.Spec.Affinity = &v1.Affinity{PodAntiAffinity: &v1.PodAntiAffinity{RequiredDuringSchedulingIgnoredDuringExecution: []v1.PodAffinityTerm{{
		TopologyKey: v1.LabelHostname, LabelSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "db"}},
	}}}}
}

func cpu(pod *v1.Pod, amount string) {
	pod.Spec.Containers[0].Resources.Requests = v1.ResourceList{v1.ResourceCPU: resource.MustParse(amount)}
}

// Three replicas on three nodes. The one whose
// volume fails has nowhere to go until a node is free.
func TestReplicaWithAntiAffinity_B1(t *testing.T) {
	w := base("pod db-1 on=n2", "pod db-2 on=n3")
	for _, name := range []string{"db-0", "db-1", "db-2"} {
		apart(w.pods["default/"+name])
	}
	a, _ := answerTo(w.decide(), "data", "n1")
	if a.Action != ActionRefuse || a.Primary().Code != CodeNowhereToGo || !strings.Contains(a.Primary().Message, "n2 runs pod default/db-1, with which the pod may not share a node") {
		t.Errorf("every node taken: %s %+v", a.Action, a.Reasons)
	}
	wantAnswer(t, w.add("remove pod db-2").decide(), "data", ActionMove)
}

// Two volumes fail in one second, and the other
// nodes have capacity for one pod.
func TestMovesCountForEachOther_B1(t *testing.T) {
	w := base("remove node n3", "volume logs", "pod web-0 on=n1 uses=logs owner=StatefulSet/web", "attached logs n1", "verdict logs n1")
	w.nodes["n2"].Status.Allocatable[v1.ResourceCPU] = resource.MustParse("1")
	cpu(w.pods["default/db-0"], "700m")
	cpu(w.pods["default/web-0"], "700m")
	d := w.decide()
	first, _ := answerTo(d, "data", "n1")
	second, _ := answerTo(d, "logs", "n1")
	if first.Action != ActionMove || second.Action != ActionRefuse || second.Primary().Code != CodeNowhereToGo {
		t.Errorf("Ready: %s %v, %s %v", first.Action, codes(first), second.Action, codes(second))
	}
	// On a failed node both pods are already down, so each is checked on its own.
	d = w.add("node n1 not-ready").decide()
	second, _ = answerTo(d, "logs", "n1")
	if second.Action != ActionMove {
		t.Errorf("not Ready: %s %+v", second.Action, second.Reasons)
	}
}

// Nodes that lose power together become Unknown one after the other.
func TestMoveWaitsWhileItsPodCouldLandOnAnOverdueNode(t *testing.T) {
	const noticed = "node n2 not-ready taint=node.kubernetes.io/unreachable:NoSchedule"
	for name, tc := range map[string]struct {
		lines []string
		after time.Duration
		want  Code
	}{
		"Kubernetes has not noticed":      {nil, overdueWait - time.Second, CodeNodeOverdue},
		"the pod's own machine is off":    {[]string{"node n1 off"}, 0, CodeNodeOverdue},
		"Kubernetes never notices":        {nil, overdueWait, CodeConfirmedInaccessible},
		"Kubernetes has noticed":          {[]string{noticed}, 0, CodeConfirmedInaccessible},
		"the node renews its Lease again": {[]string{"overdue n1"}, 0, CodeConfirmedInaccessible},
		"the pod cannot run there":        {[]string{"volume data nodes=n1,n3"}, 0, CodeConfirmedInaccessible},
		"its Node was deleted":            {[]string{"remove node n2"}, 0, CodeConfirmedInaccessible},
	} {
		t.Run(name, func(t *testing.T) {
			w := dead("policy max-failing-nodes=100%", "overdue n1 n2")
			wantAnswer(t, w.decide(), "data", ActionWait, CodeNodeOverdue)
			w.now = w.now.Add(tc.after)
			if a, _ := answerTo(w.add(tc.lines...).decide(), "data", "n1"); a.Primary().Code != tc.want {
				t.Errorf("%s %v, want %s", a.Action, codes(a), tc.want)
			}
		})
	}
}

func TestOverdueNodeStopsNoMoveThatHasBegun(t *testing.T) {
	w := dead()
	w.decide()
	wantAnswer(t, w.add("overdue n1 n2").decide(), "data", ActionMove)
}

func TestDestinationOfAPendingPod(t *testing.T) {
	w := newWorld("node n1", "node n2", "node n3 cordoned", "volume data", "pod db-0 uses=data phase=Pending", "pod job phase=Pending")
	d := newClusterView(w.snapshot(), w.now)
	group := podGroup{d.resolve(w.pods["default/db-0"])}
	for held, want := range map[string]bool{"": true, "n1": true, "n1 n2": false} {
		nodes := sets.New(strings.Fields(held)...)
		if got := group.findDestination(d, nodes, nil) != ""; got != want {
			t.Errorf("has a destination without %q = %v, want %v", held, got, want)
		}
	}
	w.add("node n2 without-driver")
	d = newClusterView(w.snapshot(), w.now)
	butN2 := sets.New("n1")
	if group.findDestination(d, butN2, nil) != "" {
		t.Error("a pod with a volume of the driver fits a node without it")
	}
	if (podGroup{d.resolve(w.pods["default/job"])}).findDestination(d, butN2, nil) == "" {
		t.Error("a pod without any volume needs the driver")
	}
}

// A volume of an in-tree plugin that the driver has taken
// over is moved like the driver's own. A static one has no annotation that says so.
func TestMigratedVolume_D9(t *testing.T) {
	const driver = "pd.csi.storage.gke.io"
	w := base()
	pv := w.volumes["data"]
	pv.Labels = map[string]string{v1.LabelTopologyZone: "z"}
	pv.Spec.CSI, pv.Spec.GCEPersistentDisk = nil, &v1.GCEPersistentDiskVolumeSource{PDName: "disk"}
	w.policy.DriverName, w.driver.Name = driver, driver
	w.attachments["va-data-n1"].Spec.Attacher = driver
	for _, csiNode := range w.csiNodes {
		csiNode.Spec.Drivers = []storagev1.CSINodeDriver{{Name: driver}}
	}
	s := w.snapshot()
	s.Verdicts[0].Key.Handle = "projects/UNSPECIFIED/zones/z/disks/disk"
	d := decide(s, w.now)
	if a := d.Answers[0]; a.Action != ActionMove || a.PV != "data" || len(a.Closure.Pods) != 1 {
		t.Errorf("%s of PersistentVolume %q: %+v", a.Action, a.PV, a.Reasons)
	}
}

// filledCaches fills the caches of a gatherer with the world.
func filledCaches(tb testing.TB, w *world) *caches {
	tb.Helper()
	f := fakeapi.NewInformers(fakeapi.New())
	g, err := newCaches(volume.OneDriver(testDriver), f)
	if err != nil {
		tb.Fatal(err)
	}
	core, storage := f.Core().V1(), f.Storage().V1()
	for _, obj := range w.objects() {
		var informer cache.SharedIndexInformer
		switch obj.(type) {
		case *v1.Pod:
			informer = core.Pods().Informer()
		case *v1.Node:
			informer = core.Nodes().Informer()
		case *v1.Namespace:
			informer = core.Namespaces().Informer()
		case *v1.PersistentVolume:
			informer = core.PersistentVolumes().Informer()
		case *v1.PersistentVolumeClaim:
			informer = core.PersistentVolumeClaims().Informer()
		case *storagev1.CSINode:
			informer = storage.CSINodes().Informer()
		case *storagev1.CSIDriver:
			informer = storage.CSIDrivers().Informer()
		case *storagev1.VolumeAttachment:
			informer = storage.VolumeAttachments().Informer()
		}
		if err := informer.GetIndexer().Add(obj); err != nil {
			tb.Fatal(err)
		}
	}
	return g
}

// BenchmarkDestinations takes a snapshot and decides on one failing volume among 5,000 nodes with
// 50,000 pods.
func BenchmarkDestinations(b *testing.B) {
	w := newWorld("namespace apps")
	for i := range 5000 {
		w.add(fmt.Sprintf("node n%d label=%s=z%d", i, v1.LabelTopologyZone, i%3))
		w.nodes[fmt.Sprintf("n%d", i)].Status.Allocatable[v1.ResourceCPU] = resource.MustParse("11")
	}
	for i := range 50000 {
		w.add(fmt.Sprintf("pod p-%d ns=apps on=n%d label=app=web", i, i%5000))
		cpu(w.pods[fmt.Sprintf("apps/p-%d", i)], "1")
	}
	w.add("volume data", "pod db-0 on=n1 uses=data", "attached data n1", "verdict data n1")
	db := w.pods["default/db-0"]
	spread := []v1.TopologySpreadConstraint{{
		MaxSkew: 1, TopologyKey: v1.LabelHostname, WhenUnsatisfiable: v1.DoNotSchedule, LabelSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}},
	}}
	for _, bc := range []struct {
		name   string
		change func()
		want   Action
	}{
		{"FirstNode", func() { cpu(db, "1") }, ActionMove},
		{"Spread", func() { db.Spec.TopologySpreadConstraints = spread }, ActionMove},
		{"Nowhere", func() { cpu(db, "2") }, ActionRefuse},
	} {
		bc.change()
		g := filledCaches(b, w)
		verdicts := w.snapshot().Verdicts
		b.Run(bc.name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				s := g.snapshot(w.policy, w.started, verdicts, Memory{})
				if a := decide(s, w.now).Answers[0]; a.Action != bc.want {
					b.Fatal(a)
				}
			}
		})
	}
}
