package classfence

import (
	"slices"
	"testing"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestProgressShowsWhatEachClassStillNeeds(t *testing.T) {
	const listed = "csi.hpe.com"
	disk, both := []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce}, []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce, v1.ReadWriteMany}

	for name, c := range map[string]struct {
		driver, annotation string
		volumes            []v1.PersistentVolumeAccessMode
		outcome            Outcome
		// want is nil if the class has no fence to test.
		want *status.Class
	}{
		"a listed driver":        {listed, "", disk, Unproven, &status.Class{Listed: true, InUse: true, Test: status.Untested}},
		"an unlisted driver":     {"csi.example.com", "", nil, Passed, &status.Class{Test: status.Passed}},
		"an undeclared failure":  {listed, "", disk, Failed, &status.Class{Listed: true, InUse: true, Test: status.Failed}},
		"a share besides a disk": {listed, "detach", both, Passed, &status.Class{Declared: true, Listed: true, InUse: true, Test: status.PartlyPassed}},
		"ruled out":              {listed, "none", disk, Unproven, nil},
		"a driver without fence": {"driver.longhorn.io", "", disk, Unproven, nil},
	} {
		class := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "fast"}, Provisioner: c.driver}
		if c.annotation != "" {
			class.Annotations = map[string]string{Annotation: c.annotation}
		}
		api := fakeapi.New(class, &storagev1.CSIDriver{ObjectMeta: metav1.ObjectMeta{Name: c.driver}})
		for _, mode := range c.volumes {
			api.Add(&v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: string(mode)}, Spec: v1.PersistentVolumeSpec{
				StorageClassName: class.Name, AccessModes: []v1.PersistentVolumeAccessMode{mode},
				PersistentVolumeSource: v1.PersistentVolumeSource{CSI: &v1.CSIPersistentVolumeSource{Driver: c.driver}},
			}})
		}
		if c.outcome != Unproven {
			if err := StoreResult(t.Context(), api.CoreV1().ConfigMaps("ha"), class, Detach, Result{Outcome: c.outcome}); err != nil {
				t.Fatal(err)
			}
		}

		factory, drivers := fakeapi.NewInformers(api), volume.OneDriver(c.driver)
		proofs, err := NewProofs(ProofsConfig{Classes: New(Config{Drivers: drivers, Informers: factory}), Drivers: drivers, Informers: factory, Client: api.CoreV1().ConfigMaps("ha")})
		if err != nil {
			t.Fatal(err)
		}
		factory.Start(t.Context().Done())
		t.Cleanup(factory.Shutdown)
		factory.WaitForCacheSync(t.Context().Done())

		var want []status.Class
		if c.want != nil {
			c.want.Name, c.want.Driver, c.want.Fence = class.Name, c.driver, string(Detach)
			want = append(want, *c.want)
		}
		if got, err := proofs.Progress(t.Context()); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: got %+v, %v; want %+v", name, got, err, want)
		}
	}
}
