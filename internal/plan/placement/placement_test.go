package placement

import (
	"fmt"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// fixture has two nodes in two zones. The tests check whether the pod "db" can move from "old" to
// "new".
type fixture struct {
	*Static
	db, web  *v1.Pod
	from, to *v1.Node
	csiNode  *storagev1.CSINode
	claim    *v1.PersistentVolumeClaim
	pv       *v1.PersistentVolume
}

func newFixture() *fixture {
	node := func(name, zone string) *v1.Node {
		return &v1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{v1.LabelHostname: name, v1.LabelTopologyZone: zone}},
			Status: v1.NodeStatus{Allocatable: v1.ResourceList{
				v1.ResourcePods: resource.MustParse("10"), v1.ResourceCPU: resource.MustParse("2"), v1.ResourceMemory: resource.MustParse("4Gi"),
			}},
		}
	}
	pod := func(name, on string) *v1.Pod {
		return &v1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: name, UID: types.UID(name), Labels: map[string]string{"app": name}},
			Spec:       v1.PodSpec{NodeName: on, Containers: []v1.Container{{Name: "main"}}, Affinity: &v1.Affinity{}},
		}
	}
	s := &fixture{db: pod("db", "old"), web: pod("web", "new"), from: node("old", "a"), to: node("new", "b")}
	s.db.Spec.Volumes = []v1.Volume{{Name: "data", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}}}
	s.claim = &v1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: "data", UID: "claim"}, Spec: v1.PersistentVolumeClaimSpec{VolumeName: "pv"}}
	s.pv = &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pv", Labels: map[string]string{}}}
	s.pv.Spec.ClaimRef = &v1.ObjectReference{Namespace: "a", Name: "data", UID: "claim"}
	s.pv.Spec.CSI = &v1.CSIPersistentVolumeSource{Driver: "sim", VolumeHandle: "h"}
	s.csiNode = &storagev1.CSINode{Spec: storagev1.CSINodeSpec{Drivers: []storagev1.CSINodeDriver{{Name: "sim"}}}}
	s.Static = &Static{
		ByName: map[string]*v1.Node{"old": s.from, "new": s.to}, Spaces: map[string]*v1.Namespace{"a": {ObjectMeta: metav1.ObjectMeta{Name: "a"}}},
		CSINodes: map[string]*storagev1.CSINode{"new": s.csiNode}, Volumes: map[string]*v1.PersistentVolume{"pv": s.pv},
		Claims: map[types.NamespacedName]*v1.PersistentVolumeClaim{{Namespace: "a", Name: "data"}: s.claim},
		Pods:   map[string][]*v1.Pod{"old": {s.db}, "new": {s.web}},
	}
	return s
}

// makeEphemeral makes the volume an ephemeral one of the pod.
func (s *fixture) makeEphemeral() {
	delete(s.Claims, types.NamespacedName{Namespace: "a", Name: "data"})
	s.db.Spec.Volumes[0].VolumeSource = v1.VolumeSource{Ephemeral: &v1.EphemeralVolumeSource{}}
	s.claim.Name, s.pv.Spec.ClaimRef.Name = "db-data", "db-data"
	s.claim.OwnerReferences = []metav1.OwnerReference{{Kind: "Pod", Name: "db", UID: s.db.UID, Controller: new(true)}}
	s.Claims[types.NamespacedName{Namespace: "a", Name: "db-data"}] = s.claim
}

// makeInTree makes the volume one of an in-tree plugin, in the zones of the label, to
// which the new node belongs.
func (s *fixture) makeInTree(zones string) {
	s.pv.Spec.CSI, s.pv.Spec.GCEPersistentDisk = nil, &v1.GCEPersistentDiskVolumeSource{PDName: "pd"}
	s.pv.Labels[v1.LabelTopologyZone] = zones
	s.to.Labels[v1.LabelTopologyZone], _, _ = strings.Cut(zones, "__")
}

// requireDriver keeps pods off nodes without the driver.
func (s *fixture) requireDriver(name string) {
	s.CSIDrivers = map[string]*storagev1.CSIDriver{name: {Spec: storagev1.CSIDriverSpec{PreventPodSchedulingIfMissing: new(true)}}}
}

func requestCPU(pod *v1.Pod, cpu string) {
	pod.Spec.Containers[0].Resources.Requests = v1.ResourceList{v1.ResourceCPU: resource.MustParse(cpu)}
}

func termsFor(key, app string) []v1.PodAffinityTerm {
	return []v1.PodAffinityTerm{{TopologyKey: key, LabelSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": app}}}}
}

// Each case changes one thing in a cluster in which the pod fits.
func TestMisfit(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(*fixture)
		want   string
	}{
		"nothing":          {func(*fixture) {}, ""},
		"cordoned":         {func(s *fixture) { s.to.Spec.Unschedulable = true }, "is cordoned"},
		"taint":            {func(s *fixture) { s.to.Spec.Taints = []v1.Taint{{Key: "k", Effect: v1.TaintEffectNoExecute}} }, "is tainted k:NoExecute"},
		"node selector":    {func(s *fixture) { s.db.Spec.NodeSelector = map[string]string{"disk": "fast"} }, "does not match the pod's node selector"},
		"cpu":              {func(s *fixture) { requestCPU(s.db, "1500m"); requestCPU(s.web, "1") }, "has too little cpu (1500m needed, 1 free)"},
		"cpu that it left": {func(s *fixture) { requestCPU(s.db, "2"); s.to, s.from = s.from, s.to }, ""},
		"preemption": {func(s *fixture) {
			requestCPU(s.db, "1500m")
			requestCPU(s.web, "1")
			s.db.Spec.Priority = new(int32(1))
		}, ""},
		"no preemption": {func(s *fixture) {
			requestCPU(s.db, "1500m")
			requestCPU(s.web, "1")
			s.db.Spec.Priority, s.db.Spec.PreemptionPolicy = new(int32(1)), new(v1.PreemptNever)
		}, "has too little cpu"},
		"places": {func(s *fixture) { s.to.Status.Allocatable[v1.ResourcePods] = resource.MustParse("1") }, "has no place for another pod (1 of 1)"},
		"host port": {func(s *fixture) {
			for _, pod := range []*v1.Pod{s.db, s.web} {
				pod.Spec.Containers[0].Ports = []v1.ContainerPort{{HostPort: 80}}
			}
		}, "has host port 80 taken by pod a/web"},
		"anti-affinity": {func(s *fixture) {
			s.db.Spec.Affinity.PodAntiAffinity = &v1.PodAntiAffinity{RequiredDuringSchedulingIgnoredDuringExecution: termsFor(v1.LabelHostname, "web")}
		}, "runs pod a/web, with which the pod may not share a node"},
		"anti-affinity of the other": {func(s *fixture) {
			s.web.Spec.Affinity.PodAntiAffinity = &v1.PodAntiAffinity{RequiredDuringSchedulingIgnoredDuringExecution: termsFor(v1.LabelTopologyZone, "db")}
		}, "shares topology.kubernetes.io/zone=b with a pod that this pod must be apart from"},
		"anti-affinity to itself": {func(s *fixture) {
			s.db.Spec.Affinity.PodAntiAffinity = &v1.PodAntiAffinity{RequiredDuringSchedulingIgnoredDuringExecution: termsFor(v1.LabelHostname, "db")}
		}, ""},
		"affinity": {func(s *fixture) {
			s.db.Spec.Affinity.PodAffinity = &v1.PodAffinity{RequiredDuringSchedulingIgnoredDuringExecution: termsFor(v1.LabelHostname, "cache")}
		}, "is outside the pod's required affinity by kubernetes.io/hostname"},
		"spread": {func(s *fixture) {
			s.web.Labels["app"] = "db"
			s.db.Spec.TopologySpreadConstraints = []v1.TopologySpreadConstraint{{
				MaxSkew: 1, TopologyKey: v1.LabelTopologyZone, WhenUnsatisfiable: v1.DoNotSchedule, LabelSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "db"}},
			}}
		}, "would have too many of these pods by topology.kubernetes.io/zone"},
		"volume limit": {func(s *fixture) {
			s.csiNode.Spec.Drivers[0].Allocatable = &storagev1.VolumeNodeResources{Count: new(int32(0))}
		},
			"may have 0 volumes of driver sim and has 0"},
		"driver missing": {func(s *fixture) {
			s.requireDriver("sim")
			s.csiNode.Spec.Drivers = nil
		}, "does not run driver sim"},
		"driver of an in-tree volume missing": {func(s *fixture) {
			s.makeInTree("eu-west-b")
			s.requireDriver("pd.csi.storage.gke.io")
		}, "does not run driver pd.csi.storage.gke.io"},
		"in-tree volume on a node without CSINode": {func(s *fixture) {
			s.makeInTree("eu-west-b")
			s.requireDriver("pd.csi.storage.gke.io")
			delete(s.CSINodes, "new")
		}, ""},
		"in-tree volume that cannot be translated": {func(s *fixture) {
			s.makeInTree("b__c")
			s.csiNode.Annotations = map[string]string{v1.MigratedPluginsAnnotationKey: "kubernetes.io/gce-pd"}
		}, "cannot run the pod: PersistentVolume pv cannot be translated for its CSI driver: "},
		"volume affinity": {func(s *fixture) {
			s.pv.Spec.NodeAffinity = &v1.VolumeNodeAffinity{Required: &v1.NodeSelector{NodeSelectorTerms: []v1.NodeSelectorTerm{{
				MatchExpressions: []v1.NodeSelectorRequirement{{Key: v1.LabelTopologyZone, Operator: v1.NodeSelectorOpIn, Values: []string{"a"}}},
			}}}}
		}, "cannot reach PersistentVolume pv"},
		"zone label": {func(s *fixture) { s.pv.Labels[v1.LabelFailureDomainBetaZone] = "a" }, "is not in the zone of PersistentVolume pv"},
		"one pod alone": {func(s *fixture) {
			s.claim.Spec.AccessModes = []v1.PersistentVolumeAccessMode{v1.ReadWriteOncePod}
			s.web.Spec.Volumes = s.db.Spec.Volumes
		}, "cannot run the pod: claim a/data is for one pod (ReadWriteOncePod), and pod a/web uses it"},
		"claim gone": {func(s *fixture) { delete(s.Claims, types.NamespacedName{Namespace: "a", Name: "data"}) }, "cannot run the pod: claim a/data does not exist"},
		"claim goes": {func(s *fixture) { s.claim.DeletionTimestamp = new(metav1.Now()) }, "cannot run the pod: claim a/data is being deleted"},
		"claim of another pod": {func(s *fixture) {
			s.makeEphemeral()
			s.db.Spec.NodeName, s.claim.OwnerReferences[0].UID = "", "another"
		}, "cannot run the pod: claim a/db-data does not belong to the pod"},
		"claim of another":     {func(s *fixture) { s.pv.Spec.ClaimRef.UID = "earlier" }, "cannot run the pod: claim a/data is not bound to PersistentVolume pv"},
		"a pod that has ended": {func(s *fixture) { requestCPU(s.db, "2"); requestCPU(s.web, "2"); s.web.Status.Phase = v1.PodFailed }, ""},
		"no such node":         {func(s *fixture) { delete(s.ByName, "new") }, "does not exist"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newFixture()
			tc.change(s)
			got := New(s).Group([]*v1.Pod{s.db}, nil).Misfit(s.to.Name)
			if (got == "") != (tc.want == "") || !strings.HasPrefix(got, tc.want) {
				t.Errorf("Misfit() = %q, want %q", got, tc.want)
			}
		})
	}
}

// Pods that need one node count for each other there, and so does a pod
// that moves there at the same time.
func TestTogether(t *testing.T) {
	s := newFixture()
	second := s.db.DeepCopy()
	second.Name, second.UID = "db-2", "db-2"
	requestCPU(s.db, "1")
	requestCPU(second, "1500m")
	s.Pods["old"] = append(s.Pods["old"], second)
	c := New(s)
	if got := c.Group([]*v1.Pod{second}, nil).Misfit("new"); got != "" {
		t.Errorf("alone: %q", got)
	}
	want := "has too little cpu (1500m needed, 1 free)"
	if got := c.Group([]*v1.Pod{s.db, second}, nil).Misfit("new"); got != want {
		t.Errorf("together: %q, want %q", got, want)
	}
	if got := c.Group([]*v1.Pod{second}, moveTo(New(s), s.db, "new")).Misfit("new"); got != want {
		t.Errorf("after a move: %q, want %q", got, want)
	}
}

// A moved pod counts with the requests in its spec, not with its allocation on the old node.
func TestMoveOfAResizedPod(t *testing.T) {
	s := newFixture()
	resized := s.db.DeepCopy()
	resized.Name, resized.UID = "resized", "resized"
	requestCPU(s.db, "1")
	requestCPU(resized, "1")
	has := v1.ResourceList{v1.ResourceCPU: resource.MustParse("2")}
	resized.Status.ContainerStatuses = []v1.ContainerStatus{{Name: "main", AllocatedResources: has, Resources: &v1.ResourceRequirements{Requests: has}}}
	s.Pods["old"] = append(s.Pods["old"], resized)
	if got := New(s).Group([]*v1.Pod{s.db}, moveTo(New(s), resized, "new")).Misfit("new"); got != "" {
		t.Errorf("beside a pod that moves there: %q", got)
	}
	s.Pods["old"], s.Pods["new"], resized.Spec.NodeName = []*v1.Pod{s.db}, []*v1.Pod{resized}, "new"
	if got, want := New(s).Group([]*v1.Pod{s.db}, nil).Misfit("new"), "has too little cpu (1 needed, 0 free)"; got != want {
		t.Errorf("beside a pod that is there: %q, want %q", got, want)
	}
}

// The successor of a pod that is being deleted counts for the
// spread where it goes, and no more once it is preempted there.
func TestSpreadAfterPreemption(t *testing.T) {
	s := newFixture()
	moved := s.db.DeepCopy()
	moved.Name, moved.UID, moved.DeletionTimestamp = "moved", "moved", new(metav1.Now())
	s.Pods["old"] = append(s.Pods["old"], moved)
	s.db.Spec.TopologySpreadConstraints = []v1.TopologySpreadConstraint{{
		MaxSkew: 1, TopologyKey: v1.LabelHostname, WhenUnsatisfiable: v1.DoNotSchedule, LabelSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "db"}},
	}}
	moves := moveTo(New(s), moved, "new")
	if got, want := New(s).Group([]*v1.Pod{s.db}, moves).Misfit("new"), "would have too many of these pods"; !strings.HasPrefix(got, want) {
		t.Errorf("beside the successor: %q, want %q", got, want)
	}
	s.db.Spec.Priority = new(int32(1))
	if got := New(s).Group([]*v1.Pod{s.db}, moves).Misfit("new"); got != "" {
		t.Errorf("instead of the successor: %q", got)
	}
}

// A pod that moves gets a new ephemeral volume, which counts
// beside the old one for as long as that is attached.
func TestNewVolumeOfAMove(t *testing.T) {
	s := newFixture()
	s.makeEphemeral()
	next := s.web.DeepCopy()
	next.Name, next.UID, next.Spec.NodeName = "next", "next", "old"
	next.Spec.Volumes = []v1.Volume{{Name: "data", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "next"}}}}
	claim, pv := s.claim.DeepCopy(), s.pv.DeepCopy()
	claim.Name, claim.Spec.VolumeName, pv.Name, pv.Spec.ClaimRef.Name, pv.Spec.CSI.VolumeHandle = "next", "pv-2", "pv-2", "next", "h2"
	s.Claims[types.NamespacedName{Namespace: "a", Name: "next"}], s.Volumes["pv-2"] = claim, pv
	s.Attachments = map[string][]*storagev1.VolumeAttachment{"new": {{Spec: storagev1.VolumeAttachmentSpec{
		Attacher: "sim", NodeName: "new", Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: new("pv")},
	}}}}
	s.csiNode.Spec.Drivers[0].Allocatable = &storagev1.VolumeNodeResources{Count: new(int32(2))}
	if got, want := New(s).Group([]*v1.Pod{next}, moveTo(New(s), s.db, "new")).Misfit("new"), "may have 2 volumes of driver sim and has 2"; got != want {
		t.Errorf("Misfit() = %q, want %q", got, want)
	}
}

func TestUnchecked(t *testing.T) {
	pod := newFixture().db
	if got := Unchecked(pod); len(got) > 0 {
		t.Errorf("an ordinary pod: %q", got)
	}
	pod.Spec.SchedulerName = "volcano"
	pod.Spec.ResourceClaims = []v1.PodResourceClaim{{Name: "gpu"}}
	pod.Spec.Volumes = append(pod.Spec.Volumes, v1.Volume{Name: "scratch", VolumeSource: v1.VolumeSource{Ephemeral: &v1.EphemeralVolumeSource{}}})
	got := strings.Join(Unchecked(pod), "; ")
	if want := "scheduler volcano may have rules of its own; where its resource claims can be allocated; where ephemeral volume scratch can be made"; got != want {
		t.Errorf("Unchecked() = %q, want %q", got, want)
	}
}

func moveTo(c *Cluster, pod *v1.Pod, node string) *Moves {
	moves := &Moves{}
	c.AddMove(moves, pod, node)
	return moves
}

func TestMoveThatIsTakenBackFreesItsPlaceOnlyInItsOwnCopy(t *testing.T) {
	s := newFixture()
	s.to.Status.Allocatable[v1.ResourcePods] = resource.MustParse(fmt.Sprint(len(s.Pods["new"]) + 1))
	other := s.db.DeepCopy()
	other.Name, other.UID = "other", "other"
	moves := moveTo(New(s), other, "new")

	clone := moves.Clone()
	moves.Truncate(0)

	if got := New(s).Group([]*v1.Pod{s.db}, moves).Misfit("new"); got != "" {
		t.Errorf("without the move: %q", got)
	}
	if got := New(s).Group([]*v1.Pod{s.db}, clone).Misfit("new"); got == "" {
		t.Error("the pod fits beside the move")
	}
}
