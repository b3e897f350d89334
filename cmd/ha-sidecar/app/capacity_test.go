package app

import (
	"context"
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/tools/record"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/controller/capacity"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/topology"
	"github.com/ha-sidecar/ha-sidecar/test/kit/csiclienttest"
)

// An owner must be in the namespace of its dependents, wherever the leases are.
func TestCapacityUsesThePodsNamespace(t *testing.T) {
	driver := csiclienttest.Start(t, csi.ControllerServiceCapability_RPC_GET_CAPACITY)
	client := connected(t, driver)
	t.Setenv("POD_NAME", "pod")
	for name, c := range map[string]struct{ namespace, podNamespace, want string }{
		"NAMESPACE":     {"explicit", "pods", "explicit"},
		"the Pod's":     {"", "pods", "pods"},
		"outside a Pod": {"", "", "leases"},
	} {
		t.Setenv("NAMESPACE", c.namespace)
		t.Setenv("POD_NAMESPACE", c.podNamespace)
		d := deps{opts: parse(t, "--enable-capacity"), driver: client, clients: &kube.Clients{Work: fake.NewClientset()}, namespace: "leases", builtFor: driverFeatures{capacity: true}}
		_, err := newCapacity(t.Context(), d, topology.Fixed{topology.SegmentOf(nil)}, "me")
		if err == nil || !strings.Contains(err.Error(), "getting pod "+c.want+"/pod") {
			t.Errorf("%s: %v, want a lookup of the pod in namespace %s", name, err, c.want)
		}
	}
}

// The event is on the CSIDriver, which makes the scheduler wait for capacity.
func TestDriverWithoutCapacityIsReported(t *testing.T) {
	client := connected(t, csiclienttest.Start(t))
	driver := &storagev1.CSIDriver{ObjectMeta: metav1.ObjectMeta{Name: client.Name()}, Spec: storagev1.CSIDriverSpec{StorageCapacity: new(true)}}
	events := record.NewFakeRecorder(10)
	c, err := newCapacity(t.Context(), deps{
		opts: parse(t, "--enable-capacity"), driver: client, clients: &kube.Clients{Work: fake.NewClientset(driver)}, recorder: events,
	}, topology.Fixed{topology.SegmentOf(nil)}, "me")
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- c.Run(ctx) }()
	if e := <-events.Events; !strings.Contains(e, capacity.ReasonUnsupported) {
		t.Errorf("event %q", e)
	}
	stop()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}
