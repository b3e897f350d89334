package resizer

import (
	"context"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/csirequest"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/csi/controlloop"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	// recheck is the time between checks of a claim that waits, in case nothing wakes it. A check reads only memory.
	recheck = 5 * time.Second
	// maxMessage bounds an error in an event or a condition, in bytes.
	maxMessage = 1024
	// writesKept is how many of our own writes override the informer's cache. Beyond that, a write may conflict.
	writesKept = 1000
)

// Controller expands and modifies the volumes of one driver.
type Controller struct {
	cfg                           Config
	claimInformer, volumeInformer cache.SharedIndexInformer
	// claims and volumes are the informers' caches with our own writes, which leave the shared caches as they are.
	claims, volumes cache.MutationCache
	// podInformer and podsByClaim are nil unless pods show which volumes are in use.
	podInformer cache.SharedIndexInformer
	podsByClaim kube.Index[v1.Pod]
}

// New validates the config and returns a Controller. The caller then starts the informer factory.
func New(cfg Config) (*Controller, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}

	core := cfg.Informers.Core().V1()
	overlay := cache.MutationCacheOptions{MaxCacheSize: writesKept}
	c := &Controller{cfg: cfg, claimInformer: core.PersistentVolumeClaims().Informer(), volumeInformer: core.PersistentVolumes().Informer()}
	c.claims = cache.NewIntegerResourceVersionMutationCacheWithOptions(klog.Background(), c.claimInformer.GetStore(), overlay)
	c.volumes = cache.NewIntegerResourceVersionMutationCacheWithOptions(klog.Background(), c.volumeInformer.GetStore(), overlay)
	if cfg.Published == nil && !cfg.IgnoreUse {
		c.podInformer = core.Pods().Informer()
		if c.podsByClaim, err = kube.PodsByClaim(c.podInformer); err != nil {
			return nil, fmt.Errorf("indexing pods by their claims: %w", err)
		}
	}
	return c, nil
}

// newLoop returns a loop over claims. Only a change of the request or of the PersistentVolume ends a claim's backoff.
func (c *Controller) newLoop(name string, requestChanged func(before, after *v1.PersistentVolumeClaim) bool) *controlloop.Loop {
	loop := controlloop.New(controlloop.Config{
		Name: c.cfg.DriverName + name, Workers: c.cfg.Workers, RetryIntervalStart: c.cfg.RetryIntervalStart, RetryIntervalMax: c.cfg.RetryIntervalMax, Panics: c.cfg.Panics,
	})
	loop.Watch(c.claimInformer, kube.OnChange(func(before, after *v1.PersistentVolumeClaim) {
		switch {
		case after == nil:
			loop.Wake(cache.MetaObjectToName(before).String())
		case before != nil && before.UID != after.UID, before != nil && requestChanged(before, after):
			loop.Wake(cache.MetaObjectToName(after).String())
		case after.Status.Phase == v1.ClaimBound:
			loop.Add(cache.MetaObjectToName(after).String())
		}
	}))
	loop.Watch(c.volumeInformer, kube.OnChange(func(before, after *v1.PersistentVolume) {
		if after == nil || after.Spec.ClaimRef == nil || after.Status.Phase != v1.VolumeBound {
			return
		}
		key := cache.NewObjectName(after.Spec.ClaimRef.Namespace, after.Spec.ClaimRef.Name).String()
		if before == nil || mayBeRepaired(before, after) {
			loop.Wake(key)
		} else {
			loop.Add(key)
		}
	}))
	return loop
}

// mayBeRepaired reports whether the spec or a secret's name has changed, apart from what this controller writes.
func mayBeRepaired(before, after *v1.PersistentVolume) bool {
	spec := before.Spec
	spec.Capacity = after.Spec.Capacity
	spec.VolumeAttributesClassName = after.Spec.VolumeAttributesClassName
	return !equality.Semantic.DeepEqual(spec, after.Spec) || modifySecret(before) != modifySecret(after)
}

// binding is a claim with its volume. Writes replace claim and pv with the results.
type binding struct {
	key   string
	claim *v1.PersistentVolumeClaim
	pv    *v1.PersistentVolume
	// csi is pv in its CSI form.
	csi *v1.PersistentVolume
}

func (b *binding) handle() volume.Handle { return volume.Handle(b.csi.Spec.CSI.VolumeHandle) }

// bindingOf returns nil unless the claim is bound to a volume of the driver. A PersistentVolume that arrives later
// queues the claim again.
func (c *Controller) bindingOf(key string) *binding {
	obj, _, _ := c.claims.GetByKey(key) // stores do not fail
	claim, ok := obj.(*v1.PersistentVolumeClaim)
	if !ok || claim.Status.Phase != v1.ClaimBound {
		return nil
	}
	obj, _, _ = c.volumes.GetByKey(claim.Spec.VolumeName)
	pv, ok := obj.(*v1.PersistentVolume)
	if !ok || pv.Spec.ClaimRef == nil || pv.Spec.ClaimRef.UID != claim.UID {
		return nil
	}
	translated, err := csirequest.Translate(pv)
	if err != nil || translated.Spec.CSI == nil || translated.Spec.CSI.Driver != c.cfg.DriverName {
		return nil
	}
	return &binding{key: key, claim: claim, pv: pv, csi: translated}
}

// startCall reports a call, and returns its context.
func (c *Controller) startCall(ctx context.Context, b *binding, reason, message string) (context.Context, context.CancelFunc) {
	c.cfg.Recorder.Event(b.claim, v1.EventTypeNormal, reason, message)
	return context.WithTimeout(volume.WithMigrated(ctx, b.pv.Spec.CSI == nil), c.cfg.Timeout)
}

// retrySlowly returns the result of a reconcile whose request would be refused again, and a sentence that announces it.
func (c *Controller) retrySlowly(cause error) (sentence string, result error) {
	at := time.Now().Add(c.cfg.RetryIntervalMax).UTC().Format(time.RFC3339)
	return " The next attempt is at " + at + ", or when you change the request or the PersistentVolume.", controlloop.After(c.cfg.RetryIntervalMax, cause)
}

func describe(err error) string { return text.Truncate(err.Error(), maxMessage) }
