package classfence

import (
	"cmp"
	"maps"
	"strings"
	"testing"
	"testing/synctest"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/record"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestFenceOfAVolume(t *testing.T) {
	for name, c := range map[string]struct {
		provisioner, driver, annotation, refusal string
		flag, want                               Kind
	}{
		"undeclared":      {want: None},
		"case and blanks": {annotation: " Detach\n", want: Detach},
		"flag":            {flag: Network, want: Network},
		"none wins":       {annotation: "none", flag: Detach, want: None},
		"two kinds":       {annotation: "network", flag: Detach, want: None, refusal: "--class-fences says detach"},
		"unknown":         {annotation: "detatch", want: None, refusal: `"detatch"`},
		"Longhorn":        {provisioner: "driver.longhorn.io", flag: Detach, want: None, refusal: "driver.longhorn.io"},
		"Ceph by detach":  {provisioner: "rook.rbd.csi.ceph.com", flag: Detach, want: None, refusal: "network"},
		"Ceph by network": {provisioner: "rook.rbd.csi.ceph.com", flag: Network, want: Network},
		"no attachments":  {provisioner: "unattached", flag: Detach, want: None, refusal: "attachRequired"},
		"in-tree":         {provisioner: "kubernetes.io/gce-pd", driver: "pd.csi.storage.gke.io", flag: Detach, want: Detach},
		"another driver":  {driver: "other", flag: Detach, want: None},
		"has a sidecar":   {provisioner: "beside", flag: Detach, want: None},
	} {
		synctest.Test(t, func(t *testing.T) {
			class := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "fast"}, Provisioner: cmp.Or(c.provisioner, "disk")}
			if c.annotation != "" {
				class.Annotations = map[string]string{Annotation: c.annotation}
			}
			unattached := &storagev1.CSIDriver{ObjectMeta: metav1.ObjectMeta{Name: "unattached"}, Spec: storagev1.CSIDriverSpec{AttachRequired: new(false)}}
			factory, recorder := fakeapi.NewInformers(fakeapi.New(class, unattached)), record.NewFakeRecorder(9)
			classes := New(Config{
				Flag: map[string]Kind{"fast": c.flag}, Informers: factory, Recorder: recorder,
				Drivers: volume.ClusterDrivers(nil, func(driver string) bool { return driver == "beside" }),
			})
			factory.Start(t.Context().Done())
			t.Cleanup(factory.Shutdown)
			synctest.Wait()
			go func() { _ = classes.Run(t.Context()) }()
			synctest.Wait()

			pv := &v1.PersistentVolume{Spec: v1.PersistentVolumeSpec{StorageClassName: "fast"}}
			pv.Spec.CSI = &v1.CSIPersistentVolumeSource{Driver: cmp.Or(c.driver, class.Provisioner)}
			if got := classes.Of(pv); got != c.want {
				t.Errorf("%s: the fence is %s, want %s", name, got, c.want)
			}
			problems := classes.Problems()
			if want := min(len(c.refusal), 1); len(problems) != want || len(recorder.Events) != want {
				t.Errorf("%s: %d events and the problems %v, want %d of each", name, len(recorder.Events), problems, want)
			} else if want > 0 && !strings.Contains(problems[0].Message, c.refusal) {
				t.Errorf("%s: %q lacks %q", name, problems[0].Message, c.refusal)
			}
		})
	}
}

func TestParseFlag(t *testing.T) {
	if got, err := ParseFlag([]string{" a = Detach", "", "b=none"}); err != nil || !maps.Equal(got, map[string]Kind{"a": Detach, "b": None}) {
		t.Errorf("got %v, %v", got, err)
	}
	for _, bad := range []string{"a", "=detach", "a=", "a=power", "a=detach,a=none"} {
		if _, err := ParseFlag(strings.Split(bad, ",")); err == nil {
			t.Errorf("%q is accepted", bad)
		}
	}
}
