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

	"github.com/ha-sidecar/ha-sidecar/internal/kube"
)

// mark is one failing PersistentVolume whose sender vouches that its user cannot write,
// since there is no Targeter to ask. What was meant is bound when the name arrives: one
// attachment, and the pods that used it then. What replaces them needs a new signal.
type mark struct {
	pv       string
	received time.Time
	// vaName, va and node are the attachment's name, UID and node.
	vaName string
	va     types.UID
	node   string
	pods   sets.Set[types.UID]
}

// mark binds one name, and adds the node that has to be worked on. One that means
// nothing is dropped.
func (hac *HAController) mark(ctx context.Context, pv string, received time.Time, nodes sets.Set[string]) {
	m, why := hac.bind(ctx, pv)
	if m == nil {
		klog.FromContext(ctx).Info("Ignored a failing volume", "persistentVolume", pv, "reason", why)
		return
	}
	m.received = received
	hac.mu.Lock()
	defer hac.mu.Unlock()
	if old := hac.marks[pv]; old != nil && old.va == m.va { // it goes on
		m.received, m.pods = old.received, m.pods.Union(old.pods)
	}
	hac.marks[pv] = m
	nodes.Insert(m.node)
}

// bind makes the mark of a failing volume, or says why the name means nothing.
func (hac *HAController) bind(ctx context.Context, pv string) (m *mark, why string) {
	var current []*storagev1.VolumeAttachment
	for _, va := range hac.caches.vasBySource(pv) {
		if pv != "" && pvOf(va) == pv && (hac.driver == "" || va.Spec.Attacher == hac.driver) && va.DeletionTimestamp == nil {
			current = append(current, va)
		}
	}
	pods, claimed := hac.users(pv)
	switch {
	case len(current) == 0:
		return nil, "it has no attachment"
	case len(current) > 1:
		hac.refuseAll(ctx, current, pods, ReasonSeveralAttachments)
		return nil, ReasonSeveralAttachments.Sentence()
	case !claimed:
		return nil, "no claim is bound to it"
	}
	va := current[0]
	m = &mark{pv: pv, vaName: va.Name, va: va.UID, node: va.Spec.NodeName, pods: sets.New[types.UID]()}
	for _, pod := range pods {
		if usesHere(pod, va) {
			m.pods.Insert(pod.UID)
		}
	}
	return m, ""
}

// marksOn lists the marks of a node whose attachments exist, and drops the others.
func (hac *HAController) marksOn(node string) (marks []*mark) {
	attached := hac.attachedTo(node)
	hac.mu.Lock()
	defer hac.mu.Unlock()
	for pv, m := range hac.marks {
		switch {
		case m.node != node:
		case attached.Has(m.va):
			marks = append(marks, m)
		default:
			delete(hac.marks, pv)
		}
	}
	return marks
}

// drop forgets m, unless a newer one about the same volume took its place.
func (hac *HAController) drop(m *mark) {
	hac.mu.Lock()
	defer hac.mu.Unlock()
	if hac.marks[m.pv] == m {
		delete(hac.marks, m.pv)
	}
}

// refuseAll shows a refusal on the pods, or where there are none on the
// attachments.
func (hac *HAController) refuseAll(ctx context.Context, vas []*storagev1.VolumeAttachment, pods []*v1.Pod, reason Reason) {
	for _, pod := range pods {
		hac.refuse(ctx, pod, reason, RefusedEventReason)
	}
	if len(pods) > 0 {
		return
	}
	for _, va := range vas {
		hac.refuse(ctx, va, reason, RefusedEventReason)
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

// reconcileStandalone works off the marks of one node, side by side.
func (hac *HAController) reconcileStandalone(ctx context.Context, node string) (time.Duration, error) {
	marks := hac.marksOn(node)
	if len(marks) > 0 && !hac.leads() {
		return hac.interval, nil // by then this process may lead
	}
	err := each(ctx, hac.metrics, marks, func(m *mark) error { return hac.moveStandalone(ctx, m) })
	if err != nil {
		return 0, err
	}
	if len(hac.marksOn(node)) == 0 {
		hac.pruneProgress(node, nil)
		return 0, nil
	}
	return hac.interval, nil
}

// moveStandalone takes one mark as far as it goes now.
func (hac *HAController) moveStandalone(ctx context.Context, m *mark) error {
	va, err := get(ctx, hac.client.StorageV1().VolumeAttachments().Get, "VolumeAttachment", m.vaName)
	if err != nil {
		return err
	}
	if va == nil || va.UID != m.va {
		hac.finishStandalone(ctx, m)
		return nil
	}
	p := hac.progressOf(va.UID, va.Spec.NodeName, m.received)
	users, err := hac.liveUsers(ctx, m.pv, va)
	if err != nil {
		return err
	}
	if pod, reason := hac.vetoStandalone(m, users); reason != "" {
		hac.refuse(ctx, pod, reason, RefusedEventReason)
		hac.drop(m)
		return nil
	}
	if len(users) > 0 {
		if err := hac.deleteStandalone(ctx, p, m, users); err != nil {
			return err
		}
		if users, err = hac.liveUsers(ctx, m.pv, va); err != nil {
			return err
		}
		if len(users) > 0 {
			for _, pod := range users {
				hac.refuse(ctx, pod, ReasonFinalizers, RefusedEventReason)
			}
			return nil
		}
	}
	hac.reached(ctx, p, []string{m.pv}, MilestonePodsGone)
	if va.DeletionTimestamp == nil {
		if err := hac.detach(ctx, va); err != nil {
			return err
		}
	}
	hac.reached(ctx, p, []string{m.pv}, MilestoneVADeleted)
	hac.finishStandalone(ctx, m)
	return nil
}

// finishStandalone ends a mark: its attachment is deleted or gone.
func (hac *HAController) finishStandalone(ctx context.Context, m *mark) {
	klog.FromContext(ctx).Info("Finished failover", "persistentVolume", m.pv, "took", hac.clock.Since(m.received))
	hac.drop(m)
}

// vetoStandalone finds a pod that must not lose the volume.
func (hac *HAController) vetoStandalone(m *mark, users []*v1.Pod) (*v1.Pod, Reason) {
	for _, pod := range users {
		switch {
		case !hac.selector.selects(pod):
			return pod, ReasonNotSelected
		case !m.pods.Has(pod.UID):
			return pod, ReasonReplaced
		case hac.strict:
			if reason := outOfScope(pod); reason != "" {
				return pod, reason
			}
		}
	}
	return nil, ""
}

// deleteStandalone deletes the pods that are not deleted yet.
func (hac *HAController) deleteStandalone(ctx context.Context, p *progress, m *mark, users []*v1.Pod) error {
	return each(ctx, hac.metrics, users, func(pod *v1.Pod) error {
		if forced(pod) {
			return nil
		}
		deleted, err := hac.forceDelete(ctx, pod)
		if deleted {
			hac.reached(ctx, p, []string{m.pv}, MilestonePodDeleted)
		}
		return err
	})
}

// liveUsers reads anew the pods that use pv through va.
func (hac *HAController) liveUsers(ctx context.Context, pv string, va *storagev1.VolumeAttachment) ([]*v1.Pod, error) {
	candidates, _ := hac.users(pv)
	var mu sync.Mutex
	var users []*v1.Pod
	err := each(ctx, hac.metrics, candidates, func(pod *v1.Pod) error {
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
