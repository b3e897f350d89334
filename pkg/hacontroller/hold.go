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

// A hold that did not stay is put on again after this, doubling.
const (
	holdAgainFirst = time.Second
	holdAgainMax   = time.Minute
)

// hold keeps new pods off the node before the first pod leaves it, by a taint and an annotation
// of the same key. The Node that the write returns is as good as a live read, so the operations
// that waited for the hold get their next step.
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
			pause = backoff.Exponential(holdAgainFirst, holdAgainMax, p.holds+1)
			p.nextHold = hac.clock.Now().Add(pause)
			p.holds++
		}
		hac.reached(ctx, p, op.pvs, MilestoneHeld)
		if op.next = decide(hac.view(op, l)); op.next.step == stepHold {
			op.next.wait = pause // a webhook has dropped the hold, or the node was rebooted
		}
	}
	if l.ready() != wasReady {
		// That the node was down may be all that speaks for a move.
		for _, op := range ops {
			op.next, op.outdated = decision{step: stepWait}, true
		}
	}
	if !held(before, hac.driver) {
		hac.event(node, v1.EventTypeWarning, HeldEventReason,
			"Pods are kept off this node, since volumes of %s fail on it", hac.driver)
	}
	if reason := before.Annotations[volume.AnnotationUnfence]; reason != "" {
		hac.event(node, v1.EventTypeWarning, UnfenceOutdatedEventReason,
			"Removed annotation %s (%s): more volumes were held or fenced after it was set. Check the node again, then annotate it again",
			volume.AnnotationUnfence, reason)
	}
	return nil
}

// handleOf is the driver's name of the volume; "" for a PersistentVolume that is
// gone, which no node can need to be kept from.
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

// held reports whether anything of driver's hold is on node.
func held(node *v1.Node, driver string) bool {
	key := volume.HoldKey(driver)
	_, annotated := node.Annotations[key]
	return annotated || slices.ContainsFunc(node.Spec.Taints, isHold(key))
}

// cutOff reports whether the storage was asked to refuse all access from node, and has not
// been asked since to give it back.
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

// hold is a driver's hold of a node, read once for all the operations that ask.
type hold struct {
	tainted bool
	// volumes are those it was made for, by the names of their PersistentVolumes;
	// true for those that the node must be clean of.
	volumes map[string]bool
}

// holdOn reads the hold of driver on node. One that cannot be read covers nothing.
// A volume counts as fenced in the current boot only: the next boot may have mounted
// it again before the fence was acknowledged.
func holdOn(node *v1.Node, driver string) hold {
	h := hold{volumes: map[string]bool{}}
	rec, err := holdRecordOf(node, driver)
	if err != nil {
		return h
	}
	h.tainted = slices.ContainsFunc(node.Spec.Taints, isHold(volume.HoldKey(driver)))
	for _, v := range rec.Volumes {
		h.volumes[v.PV] = v.Fenced && !rebooted(node, rec)
	}
	return h
}

// covers reports whether the node is held for all of pvs; with fenced, as volumes
// that it must be clean of.
func (h hold) covers(pvs []string, fenced bool) bool {
	return h.tainted && !slices.ContainsFunc(pvs, func(pv string) bool {
		asFenced, ok := h.volumes[pv]
		return !ok || fenced && !asFenced
	})
}

// addHold is the patch that holds node for more volumes; those already there
// stay, and a volume once fenced stays fenced. The user's unfence annotation is
// removed: it is older than what is added, and cannot speak for it.
func addHold(node *v1.Node, driver string, more []volume.HeldVolume, now metav1.Time) (*nodePatch, error) {
	rec, err := holdRecordOf(node, driver)
	if err != nil {
		return nil, err
	}
	if rec.Time.IsZero() {
		rec.Time = now
	}
	rec.Volumes = slices.Clone(rec.Volumes)
	if rebooted(node, rec) {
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
			// What the node monitor has reported since is about an earlier mount.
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
		// It was lifted before, see unfence.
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

// rebooted reports whether node was booted since it was held, after which nothing of
// before is mounted.
func rebooted(node *v1.Node, rec volume.HoldRecord) bool {
	boot := node.Status.NodeInfo.BootID
	return boot != "" && rec.BootID != "" && boot != rec.BootID
}

// keepHold remembers the hold of a Node that was deleted: it goes with the object, but what
// is mounted on the machine does not.
func (hac *HAController) keepHold(node *v1.Node) {
	if held(node, hac.driver) {
		hac.deleted.Store(node.Name, node)
	}
}

// holdAgain holds a Node that was deleted and has registered anew, unless it was rebooted.
// What was cut off from the storage is held even then: the release of the hold ends that.
func (hac *HAController) holdAgain(ctx context.Context, l *live) error {
	if l.node == nil {
		return nil
	}
	kept, _ := hac.deleted.Load(l.node.Name)
	before, ok := kept.(*v1.Node)
	if !ok {
		return nil
	}
	rec, err := holdRecordOf(before, hac.driver) // one that cannot be read stays as it is, and is reported
	if !held(l.node, hac.driver) && (err != nil || !rebooted(l.node, rec) || cutOff(before, hac.driver)) {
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

// nodePatch is a JSON patch (RFC 6902) of a Node that is refused whole when
// anything that it replaces is not what it was made from. The rest of the Node
// may change meanwhile. Its agent and kube-controller-manager see to that all the
// time, most of all while many volumes leave it: a patch bound to the version
// would lose against them again and again.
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

// unchangedSince binds the patch to the version that was read after all: for a
// change that depends on the Node's status.
func (p *nodePatch) unchangedSince() {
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

// patchNode applies p. A Node that is not what p was made from is a conflict.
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

// testFailed reports whether a test of a JSON patch did not hold. The API server
// answers that the request is invalid and names no field, as it does for what is
// really invalid.
func testFailed(err error) bool {
	var status apierrors.APIStatus
	if !apierrors.IsInvalid(err) || !errors.As(err, &status) {
		return false
	}
	details := status.Status().Details
	return details == nil || !slices.ContainsFunc(details.Causes, func(c metav1.StatusCause) bool { return c.Field != "" })
}
