package failover

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/tools/cache"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/kube"
)

// capacityDelay is how long events are collected that may give a pod a node to go
// to. There are many of them, and each makes all nodes be checked.
const capacityDelay = 5 * time.Second

// pokes turns informer events into "look again". While no volume is unwell,
// only nodes matter, for the breaker; and of pods and attachments only those
// on the nodes in question do. Those of other nodes matter while pods have nowhere
// to go.
type pokes struct {
	c      chan struct{}
	synced []cache.InformerSynced
	// nodes are those that the last decision was about; nil when it was about
	// nothing.
	nodes atomic.Pointer[map[string]bool]
	// stranded is true when some pods could go nowhere at the last decision.
	stranded atomic.Bool
	// delayed is true while a poke is due after capacityDelay.
	delayed atomic.Bool
}

func newPokes(f informers.SharedInformerFactory) (*pokes, error) {
	p := &pokes{c: make(chan struct{}, 1)}
	core, storage := f.Core().V1(), f.Storage().V1()
	for kind, informer := range map[string]cache.SharedIndexInformer{
		"pods":                   core.Pods().Informer(),
		"VolumeAttachments":      storage.VolumeAttachments().Informer(),
		"PersistentVolumes":      core.PersistentVolumes().Informer(),
		"PersistentVolumeClaims": core.PersistentVolumeClaims().Informer(),
		"Namespaces":             core.Namespaces().Informer(),
		"CSIDrivers":             storage.CSIDrivers().Informer(),
		"CSINodes":               storage.CSINodes().Informer(),
		"Nodes":                  core.Nodes().Informer(),
	} {
		reg, err := informer.AddEventHandler(kube.OnChange(p.onChange))
		if err != nil {
			return nil, fmt.Errorf("watching %s: %w", kind, err)
		}
		p.synced = append(p.synced, reg.HasSynced)
	}
	return p, nil
}

// onChange triggers a decision if the change concerns the last one. It does so after capacityDelay
// if the change may only have freed a node for a stranded pod.
func (p *pokes) onChange(before, after any) {
	nodes := ptr.Deref(p.nodes.Load(), nil)
	relevant := nodes != nil
	switch obj := cmp.Or(after, before).(type) {
	case *v1.Node:
		relevant = !heartbeat(before, after)
	case *v1.Pod:
		relevant = nodes[obj.Spec.NodeName]
	case *storagev1.VolumeAttachment:
		relevant = nodes[obj.Spec.NodeName]
	}
	switch {
	case relevant:
		p.poke()
	case p.stranded.Load() && matters(before, after) && p.delayed.CompareAndSwap(false, true):
		time.AfterFunc(capacityDelay, func() {
			p.delayed.Store(false)
			p.poke()
		})
	}
}

// matters reports whether a change of a pod or of an attachment, either of which may
// be missing before or after, can make a difference to pods that look for a node.
func matters(before, after any) bool {
	was, wasPod := before.(*v1.Pod)
	is, isPod := after.(*v1.Pod)
	switch {
	case wasPod && isPod:
		return was.Spec.NodeName != is.Spec.NodeName || kube.Finished(was) != kube.Finished(is) ||
			!was.DeletionTimestamp.Equal(is.DeletionTimestamp) || !maps.Equal(was.Labels, is.Labels)
	case wasPod:
		return was.Spec.NodeName != ""
	case isPod:
		return is.Spec.NodeName != ""
	}
	_, attachment := before.(*storagev1.VolumeAttachment)
	return attachment && after == nil
}

func (p *pokes) poke() {
	select {
	case p.c <- struct{}{}:
	default:
	}
}

// watch narrows the events down to what the decision was about.
func (p *pokes) watch(d Decision) {
	p.stranded.Store(slices.ContainsFunc(d.Answers, func(a Answer) bool {
		return slices.ContainsFunc(a.Reasons, func(r Reason) bool { return r.Code == CodeNowhereToGo || r.Code == CodePodAffinity })
	}))
	if len(d.Answers) == 0 {
		p.nodes.Store(nil)
		return
	}
	nodes := map[string]bool{}
	for _, a := range d.Answers {
		nodes[a.Key.Node] = true
	}
	if old := p.nodes.Load(); old != nil && maps.Equal(*old, nodes) {
		return
	}
	p.nodes.Store(&nodes)
	// What happened on a node before it was watched may have been missed by
	// the decision just made.
	p.poke()
}

// heartbeat reports whether an update of a node changes nothing that is read
// here.
func heartbeat(before, after any) bool {
	a, ok := before.(*v1.Node)
	if !ok {
		return false
	}
	b, ok := after.(*v1.Node)
	return ok && kube.NodeReady(a) == kube.NodeReady(b) &&
		apiequality.Semantic.DeepEqual(a.Spec, b.Spec) &&
		apiequality.Semantic.DeepEqual(a.Status.Allocatable, b.Status.Allocatable) &&
		maps.Equal(a.Annotations, b.Annotations) && maps.Equal(a.Labels, b.Labels) &&
		a.DeletionTimestamp.Equal(b.DeletionTimestamp)
}
