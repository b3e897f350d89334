package survey

import (
	"fmt"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestLostPathNeedsAReport(t *testing.T) {
	for driverReports, first := range map[bool]string{false: "Blocked NotMonitored", true: "Moves"} {
		run(t, fmt.Sprint("the driver reports: ", driverReports), func(t *testing.T, f *fixture) {
			f.addPod("db-1", "n0", optOut)
			f.addPod("db-2", "n1", nil)
			f.cfg.DriverReports = driverReports
			f.cfg.Unmonitored = func(node string) string { return map[string]string{"n0": "no node monitor has reported"}[node] }
			f.start()
			r := f.report(Query{})
			want(t, r.Pods, lostPath, first, "Blocked OptedOut", "Moves")
			want(t, r.Pods, func(p status.Pod) string { return string(p.DeadNode.Result) }, "Moves", "Blocked", "Moves")
			want(t, r.Instance.Nodes, func(n status.Node) string { return n.Name + " " + n.Unmonitored }, "n0 no node monitor has reported")
		})
	}
}

func TestObserveProtectsNothingAndShowsWhatEnforceWould(t *testing.T) {
	run(t, "", func(t *testing.T, f *fixture) {
		f.policy.Mode, f.fences, f.cfg.Observes = plan.ModeObserve, nil, true
		f.start()
		p := f.report(Query{}).Pods[0]
		if p.LostPath != (status.Outcome{Result: status.Moves, Way: status.Eviction, Observed: true}) || p.DeadNode.Observed || p.DeadNode.Reason != "NoFence" {
			t.Errorf("%+v", p)
		}
	})
}

func TestNoFenceTestIsAdvisedForLonghorn(t *testing.T) {
	for name, isLonghorn := range map[string]bool{"driver.longhorn.io": true, "other.example.com": false} {
		run(t, name, func(t *testing.T, f *fixture) {
			f.policy = plan.DefaultPolicy()
			f.fences = nil
			f.cfg.Drivers = volume.OneDriver(name)
			f.api.Add(&storagev1.CSIDriver{ObjectMeta: metav1.ObjectMeta{Name: name}})
			f.addPod("a-0", "n0", func(_ *v1.Pod, pv *v1.PersistentVolume) { pv.Spec.CSI.Driver = name })
			f.start()

			o := f.report(Query{}).Pods[0].DeadNode
			if strings.Contains(o.Remedy, "fence test") == isLonghorn || strings.Contains(o.Remedy, "node-down-pod-deletion-policy") != isLonghorn {
				t.Errorf("%+v", o)
			}
		})
	}
}

func TestSharedDiskIsReportedBeforeAnyFailure(t *testing.T) {
	run(t, "its other pod is on a node that was not asked about", func(t *testing.T, f *fixture) {
		onDisk := func(pod *v1.Pod, pv *v1.PersistentVolume) {
			pod.UID, pod.Spec.Volumes[0].PersistentVolumeClaim.ClaimName = types.UID(pod.Name), "a-0"
			pv.Spec.AccessModes, pv.Spec.CSI.FSType = []v1.PersistentVolumeAccessMode{v1.ReadWriteMany}, "btrfs"
		}
		f.addPod("a-0", "n1", onDisk)
		f.start()
		reasons := func(p status.Pod) string {
			return fmt.Sprint(lostPath(p), ", ", p.DeadNode.Result, " ", p.DeadNode.Reason)
		}
		want(t, f.report(Query{Node: "n1"}).Pods, reasons, "Blocked SharedDisk, Moves")
		f.addPod("b-0", "n2", onDisk)
		want(t, f.report(Query{Node: "n1"}).Pods, reasons, "Blocked SharedDisk, Blocked SharedDisk")
	})
}

func TestSafeCureForAShareComesBeforeTheUnsafeAnnotation(t *testing.T) {
	for fsType, cure := range map[string]string{"nfs": "StatefulSet", "": "ha-sidecar.io/network-filesystem=true"} {
		run(t, cure, func(t *testing.T, f *fixture) {
			fakeapi.Edit(f.api, "", driver, func(d *storagev1.CSIDriver) { d.Spec.AttachRequired = new(false) })
			f.addPod("a-0", "n1", func(pod *v1.Pod, pv *v1.PersistentVolume) {
				pod.OwnerReferences[0].Kind = "Cluster"
				pod.Spec.Containers = []v1.Container{{Name: "db", VolumeMounts: []v1.VolumeMount{{Name: pod.Spec.Volumes[0].Name}}}}
				pv.Spec.CSI.FSType = fsType
			})
			fakeapi.Delete[storagev1.VolumeAttachment](f.api, "", "a-0")
			f.start()

			o := f.report(Query{Node: "n1"}).Pods[0].LostPath
			if safe, _, _ := strings.Cut(o.Remedy, "allow-unsafe-volumes"); o.Reason != "UnorderedMounts" || !strings.Contains(safe, cure) {
				t.Errorf("%+v", o)
			}
		})
	}
}
