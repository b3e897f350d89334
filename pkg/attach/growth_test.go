package attach

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/go-logr/logr"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/informers"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
	"github.com/ha-sidecar/ha-sidecar/test/kit/growth"
)

// volumesOn returns nodes, and n volumes that wait to be attached to them. Some more belong to another driver.
func volumesOn(nodes, n int) (objs []runtime.Object) {
	for i := range nodes {
		objs = append(objs, node(fmt.Sprint("n", i))...)
	}

	modes := []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce, v1.ReadWriteOncePod, v1.ReadWriteMany}
	for i := range n {
		name, on := fmt.Sprint("v", i), fmt.Sprint("n", i%nodes)
		objs = append(objs, pv(name, modes[i%len(modes)]), va("va-"+name, name, on))

		if i%5 == 0 {
			foreign := va("va-other-"+name, "other-"+name, on)
			foreign.Spec.Attacher = "other.example.com"
			objs = append(objs, foreign)
		}
	}
	return objs
}

// shareOn returns nodes that all wait for the same volume.
func shareOn(nodes int) []runtime.Object {
	objs := []runtime.Object{pv("share", v1.ReadWriteMany)}
	for i := range nodes {
		name := fmt.Sprint("n", i)
		objs = append(objs, objects(node(name), va("va-"+name, "share", name))...)
	}
	return objs
}

// attachAll runs a new controller until n VolumeAttachments are attached.
func attachAll(b *testing.B, api *fakeapi.Server, driver Driver, n int) {
	changes, err := api.StorageV1().VolumeAttachments().Watch(b.Context(), metav1.ListOptions{})
	must(err)
	defer changes.Stop()

	// The informers of fakeapi would copy and compare each object, which would count as the controller's work.
	factory := informers.NewSharedInformerFactory(api, 0)
	defer factory.Shutdown()
	c, err := New(Config{DriverName: testDriver, Driver: driver, Client: api, Informers: factory, Settled: func() bool { return true }})
	must(err)

	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithTimeout(klog.NewContext(b.Context(), logr.Discard()), time.Minute)
	defer stop()
	factory.Start(ctx.Done())
	running.Go(func() { must(c.Run(ctx)) })

	for attached := sets.New[string](); len(attached) < n; {
		select {
		case <-ctx.Done():
			b.Fatalf("%d of %d are attached", len(attached), n)
		case change := <-changes.ResultChan():
			if a := change.Object.(*storagev1.VolumeAttachment); a.Status.Attached {
				attached.Insert(a.Name)
			}
		}
	}
}

// BenchmarkGrowth attaches volumes that all wait when the controller starts. The times include the fake API server's.
func BenchmarkGrowth(b *testing.B) {
	const usual, changesOfEach = 110, 4
	growth.AllowBursts(b, changesOfEach*growth.Factor*usual)

	for _, cluster := range []struct {
		name  string
		build func(n int) []runtime.Object
	}{
		{"ten volumes on each node", func(n int) []runtime.Object { return volumesOn(n/10, n) }},
		{"all volumes on one node", func(n int) []runtime.Object { return volumesOn(1, n) }},
		{"one share on each node", shareOn},
	} {
		growth.Compare(b, cluster.name, usual, func(n int) func() {
			objs := cluster.build(n)
			return func() {
				driver := newFakeDriver()
				attachAll(b, fakeapi.New(objs...), driver, n)
				if calls := driver.count("publish"); calls != n {
					b.Fatalf("%d calls for %d attachments", calls, n)
				}
			}
		})
	}
}
