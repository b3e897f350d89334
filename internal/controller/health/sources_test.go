package health

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/podhealth"
)

type fakeObjects struct {
	pv *v1.PersistentVolume
	cl *v1.PersistentVolumeClaim
}

func (f fakeObjects) claim(namespace, name string) *v1.PersistentVolumeClaim {
	if f.cl == nil || f.cl.Namespace != namespace || f.cl.Name != name {
		return nil
	}
	return f.cl
}

func (f fakeObjects) persistentVolume(name string) *v1.PersistentVolume {
	if f.pv == nil || f.pv.Name != name {
		return nil
	}
	return f.pv
}

func TestPodReadings(t *testing.T) {
	key := volume.Key{Handle: "vol", Node: "n1"}
	reported := []volume.Condition{{Kind: volume.Inaccessible, Reason: "PathsLost", Message: "no path"}}
	var pod *v1.Pod
	var pv *v1.PersistentVolume
	var cl *v1.PersistentVolumeClaim
	ephemeral := func() {
		pod.Spec.Volumes[0].VolumeSource = v1.VolumeSource{Ephemeral: &v1.EphemeralVolumeSource{}}
		cl.Name = pod.Name + "-data"
		pv.Spec.ClaimRef.Name = cl.Name
	}
	for name, c := range map[string]struct {
		change     func()
		want       bool
		unresolved bool
		conditions []volume.Condition
	}{
		"bound":             {want: true, conditions: reported},
		"healthy":           {change: func() { pod.Status.VolumeStatuses[0] = podhealth.Entry("data", t0) }, want: true},
		"not reported yet":  {change: func() { pod.Status.VolumeStatuses[0].HealthStatus.HealthConditions = nil }},
		"only a host phase": {change: func() { pod.Status.VolumeStatuses[0].HealthStatus = nil }},
		"unknown category": {
			change: func() { pod.Status.VolumeStatuses[0].HealthStatus.HealthConditions[0].Status = "Haunted" },
			want:   true, conditions: []volume.Condition{{Kind: volume.UnknownCondition, Reason: "PathsLost", Message: "no path"}},
		},
		"pod without a node":   {change: func() { pod.Spec.NodeName = "" }},
		"pod finished":         {change: func() { pod.Status.Phase = v1.PodFailed }},
		"no status":            {change: func() { pod.Status.VolumeStatuses = nil }},
		"no such volume":       {change: func() { pod.Status.VolumeStatuses[0].Name = "other" }},
		"another driver":       {change: func() { pv.Spec.CSI.Driver = "other" }},
		"no CSI":               {change: func() { pv.Spec.CSI = nil }},
		"claim forged":         {change: func() { pv.Spec.ClaimRef.UID = "other" }},
		"another namespace":    {change: func() { pv.Spec.ClaimRef.Namespace = "other" }},
		"volume not claimed":   {change: func() { pv.Spec.ClaimRef = nil }},
		"claim not cached":     {change: func() { cl.Name = "other" }, unresolved: true},
		"claim not bound":      {change: func() { cl.Spec.VolumeName = "" }, unresolved: true},
		"volume not cached":    {change: func() { cl.Spec.VolumeName = "other" }, unresolved: true},
		"ephemeral, not owned": {change: ephemeral},
		"ephemeral, owned": {change: func() {
			ephemeral()
			cl.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(pod, v1.SchemeGroupVersion.WithKind("Pod"))}
		}, want: true, conditions: reported},
	} {
		t.Run(name, func(t *testing.T) {
			pod, pv, cl = newPod("p", "n1", "pv", pathsLost), newPV("pv", "vol"), newClaim("pv")
			if c.change != nil {
				c.change()
			}
			var want []volume.Reading
			if c.want {
				want = []volume.Reading{{Key: key, Source: volume.SourcePodStatus, Conditions: c.conditions, Started: t0}}
			}
			got, unresolved := podReadings(volume.OneDriver(driver), pod, fakeObjects{pv, cl}, t0)
			if diff := cmp.Diff(want, got); diff != "" || unresolved != c.unresolved {
				t.Fatalf("unresolved %v, want %v; readings:\n%s", unresolved, c.unresolved, diff)
			}
		})
	}
}

func TestCSINodeReadings(t *testing.T) {
	block := attachedVolume{handle: "block", accessModes: []v1.PersistentVolumeAccessMode{v1.ReadWriteMany}, volumeMode: v1.PersistentVolumeBlock}
	file := attachedVolume{handle: "file", accessModes: []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce}, volumeMode: v1.PersistentVolumeFilesystem}
	unreachable := storagev1.StorageHealthCondition{Status: storagev1.StorageUnreachable, Reason: "R"}
	with := func(change func(*storagev1.StorageHealthCondition)) storagev1.StorageHealthCondition {
		c := unreachable
		change(&c)
		return c
	}
	for name, c := range map[string]struct {
		node *storagev1.CSINode
		want map[volume.Handle]volume.State
	}{
		"unreachable":            {newCSINode("n1", unreachable), map[volume.Handle]volume.State{"block": volume.StateInaccessible, "file": volume.StateInaccessible}},
		"degraded":               {newCSINode("n1", with(func(c *storagev1.StorageHealthCondition) { c.Status = storagev1.StorageDegraded })), map[volume.Handle]volume.State{"block": volume.StateDegraded, "file": volume.StateDegraded}},
		"unknown category":       {newCSINode("n1", with(func(c *storagev1.StorageHealthCondition) { c.Status = "Haunted" })), map[volume.Handle]volume.State{"block": volume.StateDegraded, "file": volume.StateDegraded}},
		"healthy on 1.38":        {newCSINode("n1", storagev1.StorageHealthCondition{Status: "StorageHealthy"}), map[volume.Handle]volume.State{"block": volume.StateHealthy, "file": volume.StateHealthy}},
		"healthy beside a fault": {newCSINode("n1", storagev1.StorageHealthCondition{Status: "StorageHealthy"}, unreachable), map[volume.Handle]volume.State{"block": volume.StateInaccessible, "file": volume.StateInaccessible}},
		"unknown on 1.38":        {newCSINode("n1", storagev1.StorageHealthCondition{Status: "StorageHealthUnknown"}), map[volume.Handle]volume.State{"block": volume.StateDegraded, "file": volume.StateDegraded}},
		"one access mode":        {newCSINode("n1", with(func(c *storagev1.StorageHealthCondition) { c.AccessMode = new(v1.ReadWriteMany) })), map[volume.Handle]volume.State{"block": volume.StateInaccessible, "file": volume.StateHealthy}},
		"one volume mode":        {newCSINode("n1", with(func(c *storagev1.StorageHealthCondition) { c.VolumeMode = new(v1.PersistentVolumeFilesystem) })), map[volume.Handle]volume.State{"block": volume.StateHealthy, "file": volume.StateInaccessible}},
		"entry removed":          {newCSINode("n1"), map[volume.Handle]volume.State{"block": volume.StateHealthy, "file": volume.StateHealthy}},
		"driver unregistered":    {&storagev1.CSINode{ObjectMeta: metav1.ObjectMeta{Name: "n1"}}, map[volume.Handle]volume.State{}},
	} {
		t.Run(name, func(t *testing.T) {
			got := map[volume.Handle]volume.State{}
			for _, r := range csiNodeReadings(volume.OneDriver(driver), c.node, []attachedVolume{block, file}, t0) {
				if r.Key.Node != "n1" || r.Source != volume.SourceCSINodeStatus || !r.Started.Equal(t0) {
					t.Errorf("reading %+v", r)
				}
				got[r.Key.Handle], _ = classify(r.Conditions)
			}
			if diff := cmp.Diff(c.want, got); diff != "" {
				t.Fatal(diff)
			}
		})
	}
}

func TestHealthyOfAClaimIsNoFault(t *testing.T) {
	healthy := v1.VolumeHealthCondition{Status: "Healthy", Reason: "Healthy"}
	lost := v1.VolumeHealthCondition{Status: v1.VolumeHealthInaccessible, Reason: "R"}
	for name, c := range map[string]struct {
		stored []v1.VolumeHealthCondition
		want   volume.State
	}{
		"alone":          {[]v1.VolumeHealthCondition{healthy}, volume.StateHealthy},
		"beside a fault": {[]v1.VolumeHealthCondition{healthy, lost}, volume.StateInaccessible},
		"unknown":        {[]v1.VolumeHealthCondition{{Status: "Unknown"}}, volume.StateDegraded},
	} {
		if got, _ := classify(conditionsOf(&v1.VolumeHealthStatus{HealthConditions: c.stored})); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
		if got := upToDate(&v1.VolumeHealthStatus{HealthConditions: c.stored}, nil); got != (c.want == volume.StateHealthy) {
			t.Errorf("%s: the claim counts as showing a healthy volume: %v", name, got)
		}
	}
}
