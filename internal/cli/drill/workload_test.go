package drill

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spf13/cobra"
	v1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestCleanupDeletesOnlyTheClaimsOfDrills(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		claim := func(name, instance string) *v1.PersistentVolumeClaim {
			return &v1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name, Labels: map[string]string{nameLabel: workloadName, instanceLabel: instance}}}
		}
		const ours = workloadName + "-x7k2p"
		api := fakeapi.New(claim(ours, ours), claim("copy", ours), claim("orders", "orders"), claim(workloadName+"-copy", ours))
		d := &drill{connection: statuscmd.NewConnection(&cobra.Command{}), servers: &servers{clients: []kubernetes.Interface{api}}}
		d.Progress = statuscmd.Progress{Out: io.Discard, Timeout: time.Minute}

		refusal := d.checkNoLeftovers(t.Context())
		err := d.removeLeftovers(t.Context())

		left := fakeapi.List[v1.PersistentVolumeClaim](api)
		if refusal == nil || err != nil || len(left) != 3 || d.checkNoLeftovers(t.Context()) != nil {
			t.Errorf("%v; the cleanup returns %v, and leaves %d claims", refusal, err, len(left))
		}
	})
}

func TestCleanupIsUnfinishedWhileTheDriverKeepsTheVolume(t *testing.T) {
	for name, tc := range map[string]struct {
		claim      string
		phase      v1.PersistentVolumePhase
		isFinished bool
	}{
		"the volume of a drill":       {workloadName + "-x7k2p", v1.VolumeReleased, false},
		"a user's volume":             {"orders", v1.VolumeReleased, true},
		"a user's copy, still in use": {workloadName + "-copy", v1.VolumeBound, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			api := fakeapi.New(&v1.PersistentVolume{
				ObjectMeta: metav1.ObjectMeta{Name: "pv"}, Status: v1.PersistentVolumeStatus{Phase: tc.phase},
				Spec: v1.PersistentVolumeSpec{
					ClaimRef: &v1.ObjectReference{Namespace: "shop", Name: tc.claim}, PersistentVolumeReclaimPolicy: v1.PersistentVolumeReclaimDelete,
				},
			})
			d := &drill{connection: statuscmd.NewConnection(&cobra.Command{}), servers: &servers{clients: []kubernetes.Interface{api}}}
			d.Progress = statuscmd.Progress{Out: io.Discard, Timeout: time.Minute}

			if err := d.removeLeftovers(t.Context()); (err == nil) != tc.isFinished {
				t.Errorf("with %s, the cleanup returns %v", name, err)
			}
		})
	}
}

func TestOtherServersNeedACertificate(t *testing.T) {
	api := fakeapi.New(&discoveryv1.EndpointSlice{
		ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceDefault, Name: "kubernetes"},
		Endpoints:  []discoveryv1.Endpoint{{Addresses: []string{"127.0.0.2"}}, {Addresses: []string{"::1"}}},
		Ports:      []discoveryv1.EndpointPort{{Port: new(int32(6443))}},
	})

	for isInsecure, want := range map[bool]int{false: 3, true: 1} {
		config := &rest.Config{Host: "https://127.0.0.1:6443", TLSClientConfig: rest.TLSClientConfig{Insecure: isInsecure}}
		if got := len(findServers(t.Context(), api, config).clients); got != want {
			t.Errorf("with insecure-skip-tls-verify=%t, the drill would ask %d servers", isInsecure, got)
		}
	}
}
