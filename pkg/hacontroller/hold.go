package hacontroller

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/backoff"
	"github.com/ha-sidecar/ha-sidecar/internal/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Backoff for restoring a hold that was removed.
const (
	holdRetryBase = time.Second
	holdRetryMax  = time.Minute
)

// hold keeps new pods off the node before the first pod leaves, with a taint and an annotation of the
// same key. The patched Node counts as a live read, so the waiting operations get their next step
// right away.
func (hac *HAController) hold(ctx context.Context, l *live, ops []*operation) error {
	var more []volume.HeldVolume
	var waiting []*operation
	for _, op := range ops {
		if op.next.step != stepHold {
			continue
		}
		// Another controller may remove each hold at once: that must not become a hot loop.
		if pause := op.progress.nextHold.Sub(hac.clock.Now()); pause > 0 && !l.hold.covers(op.pvs, false) {
			op.next.wait = pause
			continue
		}
		waiting = append(waiting, op)
		for _, pv := range op.pvs {
			handle, err := hac.handleOf(ctx, pv)
			if err != nil {
				return err
			}
			more = append(more, volume.HeldVolume{PV: pv, Handle: handle, Fenced: op.record != nil})
		}
	}
	if len(waiting) == 0 {
		return nil
	}
	patch, err := addHold(l.node, hac.driver, more, metav1.NewTime(hac.clock.Now()))
	if err != nil {
		hac.refuse(ctx, l.node, ReasonUnreadableHold, RefusedEventReason)
		return fmt.Errorf("holding node %s: %w", l.node.Name, err)
	}
	before, holdBefore, wasReady := l.node, l.hold, l.ready()
	node, err := hac.patchNode(ctx, patch)
	if err != nil {
		return fmt.Errorf("holding node %s: %w", l.node.Name, err)
	}
	l.putNode(node, hac.driver)
	for _, op := range waiting {
		p, pause := op.progress, retryBase
		if !holdBefore.covers(op.pvs, false) {
			if p.holds > 0 {
				hac.refuse(ctx, node, ReasonHoldLost, RefusedEventReason)
			}
			pause = backoff.Exponential(holdRetryBase, holdRetryMax, p.holds+1)
			p.nextHold = hac.clock.Now().Add(pause)
			p.holds++
		}
		hac.reached(ctx, p, op.pvs, MilestoneHeld)
		if op.next = decide(hac.view(op, l)); op.next.step == stepHold {
			op.next.wait = pause // a webhook has dropped the hold, or the node was rebooted
		}
	}
	if l.ready() != wasReady {
		// The node's failure may have been the only reason to move.
		for _, op := range ops {
			op.next, op.outdated = decision{step: stepWait}, true
		}
	}
	if !held(before, hac.driver) {
		hac.event(node, v1.EventTypeWarning, HeldEventReason,
			"Pods are kept off this node, since volumes of %s fail on it", hac.driver)
	}
	if reason := unfenceReason(before); reason != "" {
		hac.event(node, v1.EventTypeWarning, UnfenceOutdatedEventReason,
			"Removed annotation %s (%s): more volumes were held or fenced after it was set. Check the node again, then annotate it again",
			volume.AnnotationUnfence, reason)
	}
	return nil
}

// handleOf returns the volume handle, or "" if the PersistentVolume is gone.
func (hac *HAController) handleOf(ctx context.Context, name string) (volume.Handle, error) {
	pv, err := hac.caches.pvLister.Get(name)
	if err != nil {
		pv, err = get(ctx, hac.client.CoreV1().PersistentVolumes().Get, "PersistentVolume", name)
	}
	if source := kube.CSISource(pv); source != nil {
		return volume.Handle(source.VolumeHandle), nil
	}
	return "", err
}

// held reports whether node has the taint or the annotation of driver's hold.
func held(node *v1.Node, driver string) bool {
	key := volume.HoldKey(driver)
	_, annotated := node.Annotations[key]
	return annotated || slices.ContainsFunc(node.Spec.Taints, isHold(key))
}

// cutOff reports whether a network fence is recorded on node.
func cutOff(node *v1.Node, driver string) bool {
	_, ok := node.Annotations[volume.NetworkFenceKey(driver)]
	return ok
}

func isHold(key string) func(v1.Taint) bool {
	return func(t v1.Taint) bool { return t.Key == key && t.Effect == v1.TaintEffectNoSchedule }
}

// holdRecordOf reads the node's record; an absent one is empty.
func holdRecordOf(node *v1.Node, driver string) (volume.HoldRecord, error) {
	value, ok := node.Annotations[volume.HoldKey(driver)]
	if !ok {
		return volume.HoldRecord{}, nil
	}
	return volume.ParseHoldRecord(value)
}

// hold is a driver's hold on a node, parsed once for all operations.
type hold struct {
	tainted bool
	// volumes has the held PersistentVolumes by name. The value is true if the volume is fenced.
	volumes map[string]bool
}

// holdOn parses driver's hold on node. An unreadable hold covers nothing. A volume counts as fenced
// only within the recorded boot: after a reboot the node may have mounted it again before the fence
// was acknowledged.
func holdOn(node *v1.Node, driver string) hold {
	h := hold{volumes: map[string]bool{}}
	rec, err := holdRecordOf(node, driver)
	if err != nil {
		return h
	}
	h.tainted = slices.ContainsFunc(node.Spec.Taints, isHold(volume.HoldKey(driver)))
	for _, v := range rec.Volumes {
		h.volumes[v.PV] = v.Fenced && !kube.Rebooted(node, rec)
	}
	return h
}

// covers reports whether the hold includes all pvs and, if fenced is set, lists them as fenced.
func (h hold) covers(pvs []string, fenced bool) bool {
	return h.tainted && !slices.ContainsFunc(pvs, func(pv string) bool {
		asFenced, ok := h.volumes[pv]
		return !ok || fenced && !asFenced
	})
}

// addHold returns the patch that adds volumes to the hold. Held volumes stay, and fenced ones stay
// fenced until a reboot. The patch removes the unfence annotation, which predates the added volumes.
func addHold(node *v1.Node, driver string, more []volume.HeldVolume, now metav1.Time) (*nodePatch, error) {
	rec, err := holdRecordOf(node, driver)
	if err != nil {
		return nil, err
	}
	if rec.Time.IsZero() {
		rec.Time = now
	}
	rec.Volumes = slices.Clone(rec.Volumes)
	if kube.Rebooted(node, rec) {
		for i := range rec.Volumes {
			rec.Volumes[i].Fenced = false
		}
	}
	rec.BootID = cmp.Or(node.Status.NodeInfo.BootID, rec.BootID)
	for _, v := range more {
		i := slices.IndexFunc(rec.Volumes, func(h volume.HeldVolume) bool { return h.PV == v.PV })
		if i < 0 {
			v.Time = now
			rec.Volumes = append(rec.Volumes, v)
			continue
		}
		if v.Fenced && !rec.Volumes[i].Fenced {
			// Earlier reports of the node monitor are about a previous mount.
			rec.Volumes[i].Fenced, rec.Volumes[i].Time = true, now
		}
	}
	return holdPatch(node, driver, rec, true)
}

// holdPatch sets driver's record and taint, or removes both when it holds nothing.
func holdPatch(node *v1.Node, driver string, rec volume.HoldRecord, dropUnfence bool) (*nodePatch, error) {
	key := volume.HoldKey(driver)
	p := newNodePatch(node)
	taints := slices.Clone(node.Spec.Taints)
	if len(rec.Volumes) == 0 {
		taints = slices.DeleteFunc(taints, isHold(key))
		p.removeAnnotation(key)
		// unfence has already lifted the fence.
		p.removeAnnotation(volume.NetworkFenceKey(driver))
	} else {
		value, err := rec.Encode()
		if err != nil {
			return nil, err
		}
		p.setAnnotation(key, value)
		if !slices.ContainsFunc(taints, isHold(key)) {
			taints = append(taints, v1.Taint{Key: key, Effect: v1.TaintEffectNoSchedule})
		}
	}
	if dropUnfence {
		p.removeAnnotation(volume.AnnotationUnfence)
	}
	p.setTaints(taints)
	return p, nil
}

// rememberHold saves the hold of a deleted Node, because the machine's mounts outlive the object.
func (hac *HAController) rememberHold(node *v1.Node) {
	if held(node, hac.driver) {
		hac.deleted.Store(node.Name, node)
	}
}

// restoreHold restores the hold of a Node that was deleted and has registered again without a reboot.
// A node with a network fence is held even after a reboot, because releasing the hold lifts the fence.
func (hac *HAController) restoreHold(ctx context.Context, l *live) error {
	if l.node == nil {
		return nil
	}
	kept, _ := hac.deleted.Load(l.node.Name)
	before, ok := kept.(*v1.Node)
	if !ok {
		return nil
	}
	rec, err := holdRecordOf(before, hac.driver) // an unreadable record is copied, and reported later
	if !held(l.node, hac.driver) && (err != nil || !kube.Rebooted(l.node, rec) || cutOff(before, hac.driver)) {
		key := volume.HoldKey(hac.driver)
		patch := newNodePatch(l.node)
		for _, name := range []string{key, volume.NetworkFenceKey(hac.driver)} {
			if value, ok := before.Annotations[name]; ok {
				patch.setAnnotation(name, value)
			}
		}
		patch.setTaints(append(slices.Clone(l.node.Spec.Taints), v1.Taint{Key: key, Effect: v1.TaintEffectNoSchedule}))
		updated, err := hac.patchNode(ctx, patch)
		if err != nil {
			return fmt.Errorf("holding node %s, which was deleted and is back: %w", l.node.Name, err)
		}
		l.putNode(updated, hac.driver)
		hac.event(updated, v1.EventTypeWarning, HeldEventReason, "Pods are kept off this node again, since it was held when its Node was deleted")
	}
	hac.deleted.Delete(l.node.Name)
	return nil
}

// nodePatch is a JSON patch that fails if any field it replaces has changed. Other fields may change:
// the kubelet and kube-controller-manager update a Node constantly while volumes leave it, so a
// precondition on the resource version would keep failing.
type nodePatch struct {
	node           *v1.Node
	tests, changes []kube.PatchOp
}

const (
	annotationsPath = "/metadata/annotations"
	taintsPath      = "/spec/taints"
)

func newNodePatch(node *v1.Node) *nodePatch {
	p := &nodePatch{node: node}
	p.tests = append(p.tests, kube.Test("/metadata/uid", string(node.UID)))
	if len(node.Annotations) == 0 {
		p.tests = append(p.tests, kube.Test(annotationsPath, nil))
		p.changes = append(p.changes, kube.Add(annotationsPath, map[string]string{}))
	}
	return p
}

// requireVersion makes the resource version a precondition, for changes that depend on the Node's
// status.
func (p *nodePatch) requireVersion() {
	p.tests = append(p.tests, kube.Test("/metadata/resourceVersion", p.node.ResourceVersion))
}

func (p *nodePatch) setAnnotation(key, value string) {
	p.testAnnotation(key)
	p.changes = append(p.changes, kube.Add(kube.AnnotationPath(key), value))
}

func (p *nodePatch) removeAnnotation(key string) {
	p.testAnnotation(key)
	if _, ok := p.node.Annotations[key]; ok {
		p.changes = append(p.changes, kube.Remove(kube.AnnotationPath(key)))
	}
}

func (p *nodePatch) testAnnotation(key string) {
	if old, ok := p.node.Annotations[key]; ok {
		p.tests = append(p.tests, kube.Test(kube.AnnotationPath(key), old))
	} else if len(p.node.Annotations) > 0 {
		p.tests = append(p.tests, kube.Test(kube.AnnotationPath(key), nil))
	}
}

// setTaints replaces the taints, which are one atomic list.
func (p *nodePatch) setTaints(taints []v1.Taint) {
	if len(p.node.Spec.Taints) == 0 {
		p.tests = append(p.tests, kube.Test(taintsPath, nil))
	} else {
		p.tests = append(p.tests, kube.Test(taintsPath, p.node.Spec.Taints))
	}
	if !slices.Equal(taints, p.node.Spec.Taints) {
		p.changes = append(p.changes, kube.Add(taintsPath, taints))
	}
}

// patchNode applies p, and returns a failed precondition as a conflict.
func (hac *HAController) patchNode(ctx context.Context, p *nodePatch) (*v1.Node, error) {
	var updated *v1.Node
	err := hac.write(ctx, func(ctx context.Context) (err error) {
		updated, err = kube.JSONPatch(ctx, hac.client.CoreV1().Nodes(), p.node.Name, slices.Concat(p.tests, p.changes)...)
		return err
	})
	if testFailed(err) {
		err = apierrors.NewConflict(v1.Resource("nodes"), p.node.Name, err)
	}
	return updated, err
}

// testFailed reports whether a JSON patch failed a test. The API server then returns Invalid without
// naming a field, unlike for a validation error.
func testFailed(err error) bool {
	var status apierrors.APIStatus
	if !apierrors.IsInvalid(err) || !errors.As(err, &status) {
		return false
	}
	details := status.Status().Details
	return details == nil || !slices.ContainsFunc(details.Causes, func(c metav1.StatusCause) bool { return c.Field != "" })
}
