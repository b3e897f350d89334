package classfence

import (
	"errors"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func newClass() *storagev1.StorageClass {
	return &storagev1.StorageClass{
		ObjectMeta:  metav1.ObjectMeta{Name: "fast", Annotations: map[string]string{Annotation: "detach"}},
		Provisioner: "csi.example.com", Parameters: map[string]string{"type": "block"}, MountOptions: []string{"noatime"},
	}
}

func TestKeyChangesWithWhatWasTested(t *testing.T) {
	const stored = "detach-d5aaed85c8d2ccb810c774d6e6dcccc9"
	for name, c := range map[string]struct {
		change func(*storagev1.StorageClass)
		same   bool
	}{
		"name and declaration": {func(c *storagev1.StorageClass) { c.Name, c.Annotations = "copy", nil }, true},
		"password": {func(c *storagev1.StorageClass) {
			c.Parameters["chapPassword"], c.MountOptions[0] = "x", "noatime,secret=y"
		}, true},
		"provisioner": {func(c *storagev1.StorageClass) { c.Provisioner = "other" }, false},
		"parameter":   {func(c *storagev1.StorageClass) { c.Parameters["type"] = "nfs" }, false},
		"name of a Secret": {func(c *storagev1.StorageClass) {
			c.Parameters["csi.storage.k8s.io/provisioner-secret-name"] = "array-2"
		}, false},
		"mount option": {func(c *storagev1.StorageClass) { c.MountOptions = nil }, false},
	} {
		class := newClass()
		c.change(class)
		if got := ResultKey(class, Detach); (got == stored) != c.same || got == ResultKey(class, Network) {
			t.Errorf("%s: the key is %s", name, got)
		}
	}
}

func TestResultDecidesWhetherAFenceIsUsedAndProtects(t *testing.T) {
	const pass = `{"version":1,"outcome":"Passed"}`
	class, meta := newClass(), metav1.ObjectMeta{Namespace: "shop", Name: "db"}
	api := fakeapi.New(class, &v1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "ha", Name: ResultsConfigMap}},
		&v1.Pod{ObjectMeta: meta, Spec: v1.PodSpec{Volumes: []v1.Volume{{VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "db"}}}}}},
		&v1.PersistentVolumeClaim{ObjectMeta: meta, Spec: v1.PersistentVolumeClaimSpec{VolumeName: "pv"}},
		&v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pv"}, Spec: v1.PersistentVolumeSpec{
			StorageClassName: class.Name, PersistentVolumeSource: v1.PersistentVolumeSource{CSI: &v1.CSIPersistentVolumeSource{Driver: class.Provisioner}},
		}})
	factory := fakeapi.NewInformers(api)
	classes := New(Config{Drivers: volume.OneDriver(class.Provisioner), Informers: factory})
	trust, err := NewProofs(ProofsConfig{Classes: classes, Informers: factory, Client: api.CoreV1().ConfigMaps("ha")})
	if err != nil {
		t.Fatal(err)
	}
	factory.Start(t.Context().Done())
	t.Cleanup(factory.Shutdown)
	factory.WaitForCacheSync(t.Context().Done())
	for _, step := range []struct {
		stored, problems string
		err              error
		used             bool
	}{
		{stored: pass, err: errors.New("down"), problems: status.FenceResultsUnread},
		{used: true, problems: status.FenceUnproven},
		{stored: pass, used: true},
		{stored: pass, used: true, err: errors.New("down"), problems: status.FenceResultsUnread},
		{stored: `{"version":1,"outcome":"Failed"}`, problems: status.FenceTestFailed},
		{stored: `{"version":2,"outcome":"Passed"}`, problems: status.FenceTestFailed},
		{stored: `{"version":1,"outc`, problems: status.FenceTestFailed},
	} {
		fakeapi.Edit(api, "ha", ResultsConfigMap, func(cm *v1.ConfigMap) {
			if cm.Data = nil; step.stored != "" {
				cm.Data = map[string]string{ResultKey(class, Detach): step.stored}
			}
		})
		api.SetFault(func(clienttesting.Action) (before, after error) { return step.err, nil })
		trust.read(t.Context())
		var codes []string
		for _, p := range trust.Problems() {
			codes = append(codes, p.Code)
		}
		if used := trust.Accepts(attachmentOf("pv")) == nil; used != step.used || strings.Join(codes, " ") != step.problems {
			t.Errorf("%+v: used: %v, problems: %v", step, used, codes)
		}
		fenced := status.Outcome{Result: status.Moves, Way: status.Fence}
		pods := []status.Pod{{Namespace: "shop", Name: "db", DeadNode: fenced, PowerLoss: fenced, Stopped: status.Outcome{Result: status.Moves, Way: status.MachineOff}}}
		move.Qualify(pods, trust.Caveats)
		if p := pods[0]; p.DeadNode.Unproven != (step.stored == "") || p.PowerLoss != p.DeadNode || p.Stopped.Unproven {
			t.Errorf("%+v: %+v", step, p)
		}
	}
}

func TestResultsAreReadBeforeTheirDriverIsCovered(t *testing.T) {
	api := fakeapi.New(newClass())
	factory := fakeapi.NewInformers(api)
	classes := New(Config{Drivers: volume.OneDriver("other.example.com"), Informers: factory})
	proofs, err := NewProofs(ProofsConfig{Classes: classes, Informers: factory, Client: api.CoreV1().ConfigMaps("ha")})
	if err != nil {
		t.Fatal(err)
	}
	factory.Start(t.Context().Done())
	t.Cleanup(factory.Shutdown)
	factory.WaitForCacheSync(t.Context().Done())
	if proofs.AwaitFirstRead(t.Context()); proofs.last.Load().results == nil {
		t.Error("the results were not read")
	}
}
