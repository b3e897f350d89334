package provisioner

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-logr/logr"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/tools/record"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
	"github.com/ha-sidecar/ha-sidecar/test/kit/growth"
)

// pendingClaims returns n claims that wait for this provisioner, in many namespaces, and some that wait for another.
func pendingClaims(n int) []runtime.Object {
	objects := []runtime.Object{
		storageClass("class-0", ourName), storageClass("class-1", ourName, withPolicy(retain)),
		storageClass("class-2", ourName, waitForConsumer), storageClass("foreign", otherName),
	}

	for i := range n {
		name := fmt.Sprint("data-", i)
		inTeam := func(c *v1.PersistentVolumeClaim) { c.Namespace = fmt.Sprint("team-", i%(n/10)) }
		scheduled := annotated(AnnotationSelectedNode, fmt.Sprint("node-", i/10))

		objects = append(objects, claim(name, "uid-"+name, fmt.Sprint("class-", i%3), ourName, inTeam, scheduled))
		if i%5 == 0 {
			objects = append(objects, claim("other-"+name, "uid-other-"+name, "foreign", otherName, inTeam))
		}
	}
	return objects
}

func provisionCSIVolume(options VolumeOptions) (*v1.PersistentVolume, ProvisioningState, error) {
	pv := nfsVolume(options)
	csiVolume(ourName, "h-"+options.PVName)(pv)
	return pv, ProvisioningFinished, nil
}

// provisionAll runs a new controller until it has saved n volumes.
func provisionAll(b *testing.B, api *fakeapi.Server, n int) {
	ctx, stop := context.WithTimeout(klog.NewContext(b.Context(), logr.Discard()), time.Minute)
	defer stop()

	var saved atomic.Int64
	stopAtLast := func(*v1.PersistentVolume) {
		if saved.Add(1) == int64(n) {
			stop()
		}
	}

	ctrl := NewProvisionController(api, 0, ourName, &stub{provision: provisionCSIVolume}, "", true, threshold,
		WithEventRecorder(&record.FakeRecorder{}), WithOnChange(stopAtLast))
	if err := ctrl.RunContext(ctx); err != nil {
		b.Fatal(err)
	}
}

// BenchmarkGrowth provisions claims that all wait when the controller starts. The times include the fake API server's.
func BenchmarkGrowth(b *testing.B) {
	const usual = 300
	growth.AllowBursts(b, growth.Factor*usual)

	growth.Compare(b, "many claims", usual, func(n int) func() {
		objects := pendingClaims(n)
		return func() {
			api := fakeapi.New(objects...)
			provisionAll(b, api, n)
			if created := api.Served("create", "persistentvolumes"); created != n {
				b.Fatalf("%d of %d claims have a volume", created, n)
			}
		}
	})
}
