package fakeapi

import (
	"reflect"
	"time"
	_ "unsafe" // for go:linkname

	"github.com/ha-sidecar/ha-sidecar/internal/base/kubecache"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
)

// NewInformers returns a factory with the product's transform, so that cached objects lack the fields
// that kubecache.Trim drops, and share their equal parts. Its Shutdown runs client-go's mutation detector,
// which panics if any object was modified after it was cached.
func NewInformers(client kubernetes.Interface) informers.SharedInformerFactory {
	return NewResyncingInformers(client, 0)
}

// NewResyncingInformers is NewInformers with a resync period, which only users of the library set.
func NewResyncingInformers(client kubernetes.Interface, resync time.Duration) informers.SharedInformerFactory {
	transform, detector := kubecache.NewTransform(), newDetector()
	return checkedFactory{
		detector: detector,
		SharedInformerFactory: informers.NewSharedInformerFactoryWithOptions(client, resync, informers.WithTransform(func(obj any) (any, error) {
			// A new watch of client-go's fake sends the server's own objects.
			if stored, ok := obj.(runtime.Object); ok {
				obj = stored.DeepCopyObject()
			}
			obj, err := transform(obj)
			detector.AddObject(obj)
			return obj, err
		})),
	}
}

type checkedFactory struct {
	informers.SharedInformerFactory
	detector cache.MutationDetector
}

// Shutdown stops the informers and checks all objects that they have cached.
func (f checkedFactory) Shutdown() {
	f.SharedInformerFactory.Shutdown()
	once := make(chan struct{})
	close(once)
	f.detector.Run(once)
}

// detectionEnabled is client-go's value of KUBE_CACHE_MUTATION_DETECTOR. If it stayed true, every
// informer would check its objects each virtual second, which doubles the CPU time of the tests.
//
//go:linkname detectionEnabled k8s.io/client-go/tools/cache.mutationDetectionEnabled
var detectionEnabled bool

// unusedDetector is made before any test runs, because informers read detectionEnabled without a lock.
var unusedDetector = func() reflect.Value {
	defer func(was bool) { detectionEnabled = was }(detectionEnabled)
	detectionEnabled = true
	return reflect.ValueOf(cache.NewCacheMutationDetector("of the test")).Elem()
}()

func newDetector() cache.MutationDetector {
	detector := reflect.New(unusedDetector.Type())
	detector.Elem().Set(unusedDetector)
	return detector.Interface().(cache.MutationDetector)
}
