package dependency

import (
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// withDatabase fills caches with some objects, and with a pod on n1 whose volume pv is of a driver.
func withDatabase(t *testing.T, driver string, more ...runtime.Object) Config {
	t.Helper()
	pv, db := &v1.PersistentVolume{ObjectMeta: meta("", "pv")}, aPod("StatefulSet", "db", "n1")
	pv.Spec.CSI = &v1.CSIPersistentVolumeSource{Driver: driver}
	db.Spec.Volumes = []v1.Volume{{VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}}}
	claim := &v1.PersistentVolumeClaim{ObjectMeta: meta(db.Namespace, "data"), Spec: v1.PersistentVolumeClaimSpec{VolumeName: "pv"}}
	api := fakeapi.New(append(more, pv, db, claim, &storagev1.CSIDriver{ObjectMeta: meta("", driver)})...)
	factory := fakeapi.NewInformers(api)
	cfg := Config{
		Client: api, Informers: factory, Elections: factory.Coordination().V1().Leases().Informer().GetStore(),
		Drivers: volume.ClusterDrivers(nil, nil), Clock: clock.RealClock{},
	}
	New(cfg)
	factory.Start(t.Context().Done())
	t.Cleanup(factory.Shutdown)
	factory.WaitForCacheSync(t.Context().Done())
	return cfg
}

func TestNoDetachIsForecastFromADeadHypervisor(t *testing.T) {
	for driver, want := range map[string]status.Result{"csi.vsphere.vmware.com": status.Blocked, "cinder.csi.openstack.org": status.Blocked, "csi.hpe.com": status.Moves} {
		fenced := status.Outcome{Result: status.Moves, Way: status.Fence}
		pods := []status.Pod{{Namespace: "kube-system", Name: "db-n1", DeadNode: fenced, PowerLoss: fenced}}
		if move.Qualify(pods, New(withDatabase(t, driver)).Check(t.Context()).Caveats); pods[0].PowerLoss.Result != want || pods[0].DeadNode != fenced {
			t.Errorf("%s: %+v", driver, pods[0])
		}
	}
}

func TestNoSecondReplicaIsAdvisedForTrident(t *testing.T) {
	for driver, want := range map[string]string{"csi.trident.netapp.io": "only one replica", "cinder.csi.openstack.org": "two replicas"} {
		checker := New(withDatabase(t, driver))
		c := &check{Checker: checker, result: Result{pods: checker.pods}}
		c.reportLoneAttacher(driver, "", replicas{aPod("ReplicaSet", "controller", "n1")}, everyPod)

		pods := []status.Pod{{Namespace: "kube-system", Name: "db-n1", Node: "n1", DeadNode: status.Outcome{Result: status.Moves, Way: status.Fence}}}
		move.Qualify(pods, c.result.Caveats)
		for _, remedy := range []string{c.result.Problems[0].Remedy, pods[0].DeadNode.Remedy} {
			if !strings.Contains(remedy, want) {
				t.Errorf("%s: %q", driver, remedy)
			}
		}
	}
}
