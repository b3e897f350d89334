package app

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/record"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/test/kit/csiclienttest"
)

// A disk that was moved by hand to a CSI PersistentVolume is not deleted with its old in-tree one.
func TestInTreeVolumeOfAnotherPersistentVolume(t *testing.T) {
	driver := csiclienttest.New(t)
	driver.SetName("ebs.csi.aws.com")
	driver.SetCapabilities(csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME)
	driver.Start()
	old := &v1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: "old", UID: "old", Annotations: map[string]string{
			provisioner.AnnotationProvisionedBy: "kubernetes.io/aws-ebs", provisioner.AnnotationClaimed: time.Time{}.Format(time.RFC3339),
		}},
		Spec: v1.PersistentVolumeSpec{
			PersistentVolumeReclaimPolicy: v1.PersistentVolumeReclaimDelete, ClaimRef: &v1.ObjectReference{Namespace: "default", Name: "gone", UID: "gone"},
			PersistentVolumeSource: v1.PersistentVolumeSource{
				AWSElasticBlockStore: &v1.AWSElasticBlockStoreVolumeSource{VolumeID: "aws://us-east-1a/vol-1"},
			},
		},
		Status: v1.PersistentVolumeStatus{Phase: v1.VolumeReleased},
	}
	successor := &v1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: "new", UID: "new"},
		Spec: v1.PersistentVolumeSpec{PersistentVolumeReclaimPolicy: v1.PersistentVolumeReclaimRetain, PersistentVolumeSource: v1.PersistentVolumeSource{
			CSI: &v1.CSIPersistentVolumeSource{Driver: "ebs.csi.aws.com", VolumeHandle: "vol-1"},
		}},
		Status: v1.PersistentVolumeStatus{Phase: v1.VolumeBound},
	}
	d, c := newDeps(t, driver, parse(t), old, successor), &controllers{}
	events := d.recorder.(*record.FakeRecorder)
	if _, err := buildProvisioner(t.Context(), d, c); err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	d.shared.Start(ctx.Done())
	ended := make(chan error, 1)
	go func() { ended <- c.provisioner.controller.RunContext(ctx) }()
	select {
	case event := <-events.Events:
		if !strings.Contains(event, "PersistentVolume new refers to the same volume") {
			t.Error(event)
		}
	case <-time.After(30 * time.Second):
		t.Error("no event about the volume")
	}
	stop()
	if err := <-ended; err != nil {
		t.Error(err)
	}
	d.shared.Shutdown()
	if n := len(driver.Requests("DeleteVolume")); n != 0 {
		t.Errorf("the volume was deleted %d times", n)
	}
}

// The provisioner keeps external-provisioner's default unless a flag is set.
func TestProvisionerThreads(t *testing.T) {
	for args, want := range map[string]int{
		"":                                100,
		"--worker-threads=7":              7,
		"--worker-threads=10":             10,
		"--provisioner-worker-threads=20": 20,
		"--worker-threads=7 --provisioner-worker-threads=20": 20,
	} {
		o, _, err := parseAll(t, strings.Fields(args)...)
		if err != nil || o.provisionerCalls().WorkerThreads != want {
			t.Errorf("%q: %d threads, %v; want %d", args, o.provisionerCalls().WorkerThreads, err, want)
		}
	}
}

func TestVolumeNames(t *testing.T) {
	claim := &v1.PersistentVolumeClaim{}
	claim.UID = "0a1b2c3d-4e5f-6071-8293-a4b5c6d7e8f9"
	for _, c := range []struct {
		prefix string
		length int
		want   string
	}{
		{"pvc", -1, "pvc-0a1b2c3d-4e5f-6071-8293-a4b5c6d7e8f9"},
		{"vol", 12, "vol-0a1b2c3d4e5f"},
		{"vol", 32, "vol-0a1b2c3d4e5f60718293a4b5c6d7e8f9"},
	} {
		if got := volumeNamer(c.prefix, c.length)(claim); got != c.want {
			t.Errorf("%s, %d: %s, want %s", c.prefix, c.length, got, c.want)
		}
	}
}

func TestListsOfThePageAreBounded(t *testing.T) {
	for _, c := range []struct{ n, kept, leftOut int }{{0, 0, 0}, {2, 1, 0}, {2 * maxListed, maxListed, 0}, {2*maxListed + 7, maxListed, 3}} {
		var all []int
		for i := range c.n {
			all = append(all, i)
		}
		kept, leftOut := atMost(all, func(i int) bool { return i%2 == 1 })
		if kept == nil || len(kept) != c.kept || leftOut != c.leftOut {
			t.Errorf("of %d: %d kept, %d left out; want %+v", c.n, len(kept), leftOut, c)
		}
		if len(kept) > 0 && (kept[0] != 1 || kept[len(kept)-1] != 2*len(kept)-1) {
			t.Errorf("kept are %v", kept)
		}
	}
}
