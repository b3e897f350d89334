package hacontroller

import (
	"context"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// standaloneRequest is a failing PersistentVolume in standalone mode. It is bound to the attachment
// and the pods that exist when the name arrives. Their replacements need a new signal.
type standaloneRequest struct {
	pv       string
	received time.Time
	// vaName, va and node are the attachment's name, UID and node.
	vaName string
	va     types.UID
	node   string
	pods   sets.Set[types.UID]
}

// requestStandalone stores a request for pv, if there is anything to move, and adds its node to nodes.
func (hac *HAController) requestStandalone(ctx context.Context, pv string, nodes sets.Set[string]) {
	r, why := hac.bind(ctx, pv)
	if r == nil {
		klog.FromContext(ctx).Info("Ignored a failing volume", "persistentVolume", pv, "reason", why)
		return
	}

	r.received = hac.clock.Now()
	hac.mu.Lock()
	defer hac.mu.Unlock()
	if old := hac.standalone[pv]; old != nil && old.va == r.va { // the same failover continues
		r.received = old.received
		r.pods = r.pods.Union(old.pods)
	}
	hac.standalone[pv] = r
	nodes.Insert(r.node)
}

// bind returns the request for a failing volume, or why there is none.
func (hac *HAController) bind(ctx context.Context, pv string) (r *standaloneRequest, why string) {
	var current []*storagev1.VolumeAttachment
	for _, va := range hac.caches.vasBySource(pv) {
		matches := pv != "" && pvOf(va) == pv && hac.handles(va)
		if matches && va.DeletionTimestamp == nil {
			current = append(current, va)
		}
	}

	pods, claimed := hac.users(pv)
	switch {
	case len(current) == 0:
		return nil, "it has no attachment"
	case len(current) > 1:
		// Nothing shows on which of the nodes the volume fails.
		hac.refuseAll(ctx, current, pods, severalAttachments)
		return nil, hac.explain(severalAttachments)
	case !claimed:
		return nil, "no claim is bound to it"
	}

	va := current[0]
	r = &standaloneRequest{pv: pv, vaName: va.Name, va: va.UID, node: va.Spec.NodeName, pods: sets.New[types.UID]()}
	for _, pod := range pods {
		if usesHere(pod, va) {
			r.pods.Insert(pod.UID)
		}
	}
	return r, ""
}

// standaloneOn lists the node's requests whose attachments exist, and drops the others.
func (hac *HAController) standaloneOn(node string) (requests []*standaloneRequest) {
	attached := hac.cachedUIDs(node)

	hac.mu.Lock()
	defer hac.mu.Unlock()
	for pv, r := range hac.standalone {
		switch {
		case r.node != node:
			continue
		case attached.Has(r.va):
			requests = append(requests, r)
		default:
			delete(hac.standalone, pv)
		}
	}
	return requests
}

// drop forgets r, unless a newer request has replaced it.
func (hac *HAController) drop(r *standaloneRequest) {
	hac.mu.Lock()
	defer hac.mu.Unlock()
	if hac.standalone[r.pv] == r {
		delete(hac.standalone, r.pv)
	}
}

// refuseAll reports a refusal on the pods, or on the attachments if there are no pods.
func (hac *HAController) refuseAll(ctx context.Context, vas []*storagev1.VolumeAttachment, pods []*v1.Pod, why move.Finding) {
	for _, pod := range pods {
		hac.refuse(ctx, pod, why, RefusedEventReason)
	}
	if len(pods) > 0 {
		return
	}
	for _, va := range vas {
		hac.refuse(ctx, va, why, RefusedEventReason)
	}
}

// usesHere reports whether pod, which uses the volume, does so through va. A
// pod without a node counts, unless it was never scheduled; a finished one uses
// nothing any more.
func usesHere(pod *v1.Pod, va *storagev1.VolumeAttachment) bool {
	if kube.Finished(pod) {
		return false
	}
	if pod.Spec.NodeName == "" {
		return pod.Status.Phase != v1.PodPending
	}
	return va.Spec.NodeName == "" || pod.Spec.NodeName == va.Spec.NodeName
}

// reconcileStandalone handles the requests of one node concurrently.
func (hac *HAController) reconcileStandalone(ctx context.Context, node string) (time.Duration, error) {
	requests := hac.standaloneOn(node)
	if len(requests) > 0 && !hac.isLeader() {
		return hac.interval, nil // by then this process may lead
	}
	err := forEach(ctx, hac.metrics, requests, func(r *standaloneRequest) error { return hac.moveStandalone(ctx, r) })
	if err != nil {
		return 0, err
	}
	if len(hac.standaloneOn(node)) == 0 {
		hac.pruneProgress(node, nil)
		return 0, nil
	}
	return hac.interval, nil
}

// moveStandalone deletes the request's pods and, once they are gone, its attachment.
func (hac *HAController) moveStandalone(ctx context.Context, r *standaloneRequest) error {
	va, err := get(ctx, hac.client.StorageV1().VolumeAttachments().Get, "VolumeAttachment", r.vaName)
	if err != nil {
		return err
	}
	if va == nil || va.UID != r.va {
		hac.finishStandalone(ctx, r)
		return nil
	}

	p := hac.progressOf(progressKey{va.Spec.NodeName, r.pv, va.UID}, r.received)
	users, err := hac.liveUsers(ctx, r.pv, va)
	if err != nil {
		return err
	}

	if pod, veto := hac.vetoStandalone(r, users); pod != nil {
		hac.refuse(ctx, pod, veto, RefusedEventReason)
		hac.drop(r)
		return nil
	}

	if len(users) > 0 {
		if err := hac.deleteStandalone(ctx, p, r, users); err != nil {
			return err
		}
		users, err = hac.liveUsers(ctx, r.pv, va)
		if err != nil {
			return err
		}

		// Kubernetes would attach the volume again for a pod that still exists.
		if len(users) > 0 {
			for _, pod := range users {
				hac.refuse(ctx, pod, move.Finding{Reason: ReasonFinalizers}, RefusedEventReason)
			}
			return nil
		}
	}

	hac.reached(ctx, p, []string{r.pv}, MilestonePodsGone)
	if va.DeletionTimestamp == nil {
		if err := hac.detach(ctx, va, ""); err != nil {
			return err
		}
	}

	hac.reached(ctx, p, []string{r.pv}, MilestoneVADeleted)
	hac.finishStandalone(ctx, r)
	return nil
}

// finishStandalone ends a request whose attachment is deleted.
func (hac *HAController) finishStandalone(ctx context.Context, r *standaloneRequest) {
	klog.FromContext(ctx).Info("Finished failover", "persistentVolume", r.pv, "took", hac.clock.Since(r.received))
	hac.drop(r)
}

// vetoStandalone finds a pod that must not lose the volume.
func (hac *HAController) vetoStandalone(r *standaloneRequest, users []*v1.Pod) (*v1.Pod, move.Finding) {
	for _, pod := range users {
		switch {
		case !hac.selector.selects(pod):
			return pod, notSelected
		case !r.pods.Has(pod.UID):
			// The signal was about older pods, so one that came later is not deleted for it.
			return pod, podReplaced
		case hac.checkScope(pod) != "":
			return pod, move.Finding{Reason: hac.checkScope(pod)}
		}
	}
	return nil, move.Finding{}
}

// deleteStandalone deletes the pods that are not deleted yet.
func (hac *HAController) deleteStandalone(ctx context.Context, p *progress, r *standaloneRequest, users []*v1.Pod) error {
	return forEach(ctx, hac.metrics, users, func(pod *v1.Pod) error {
		if move.IsForced(pod) {
			return nil
		}
		deleted, err := hac.forceDelete(ctx, pod, nil, "")
		if deleted {
			hac.reached(ctx, p, []string{r.pv}, MilestonePodDeleted)
		}
		return err
	})
}

// liveUsers reads the pods that use pv through va from the API server.
func (hac *HAController) liveUsers(ctx context.Context, pv string, va *storagev1.VolumeAttachment) ([]*v1.Pod, error) {
	candidates, _ := hac.users(pv)
	var mu sync.Mutex
	var users []*v1.Pod
	err := forEach(ctx, hac.metrics, candidates, func(pod *v1.Pod) error {
		if !usesHere(pod, va) {
			return nil
		}
		live, err := get(ctx, hac.client.CoreV1().Pods(pod.Namespace).Get, "pod", pod.Name)
		if live == nil {
			return err
		}
		if hac.volumesOf(live).Has(pv) && usesHere(live, va) {
			mu.Lock()
			users = append(users, live)
			mu.Unlock()
		}
		return nil
	})
	return users, err
}

// users lists the pods that use pv, on whatever node, and whether any claim is
// bound to it.
func (hac *HAController) users(pv string) (pods []*v1.Pod, claimed bool) {
	claims := hac.caches.claimsByPV(pv)
	for _, claim := range claims {
		pods = append(pods, hac.caches.podsByClaim(claim.Namespace+"/"+claim.Name)...)
	}
	return pods, len(claims) > 0
}
