package resizer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/tools/cache"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/csirequest"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/csi/controlloop"
	"github.com/ha-sidecar/ha-sidecar/internal/csi/order"
)

// modifier is one run of the modification.
type modifier struct {
	*Controller
	loop    *controlloop.Loop
	classes cache.Store
	records controlloop.Records[modification]
}

// modification is what the claim's status does not say. Losing it costs one call.
type modification struct {
	// ended: the last call is known not to be running.
	ended bool
	wait  wait
}

// RunModification applies VolumeAttributesClasses, and is otherwise like RunExpansion. version is that in which the API
// server has the classes: v1 or v1beta1.
func (c *Controller) RunModification(ctx context.Context, stop <-chan struct{}, version string) error {
	resource := schema.GroupVersionResource{Group: storagev1.GroupName, Version: version, Resource: "volumeattributesclasses"}
	classes := kube.NewDynamicInformer(c.cfg.Dynamic, resource, "", kube.Decode[storagev1.VolumeAttributesClass])
	classChanged := func(before, after *v1.PersistentVolumeClaim) bool {
		return !ptr.Equal(before.Spec.VolumeAttributesClassName, after.Spec.VolumeAttributesClassName)
	}
	m := &modifier{Controller: c, classes: classes.GetStore(), loop: c.newLoop("-modify", classChanged)}
	m.loop.Own(classes, kube.OnChange(m.onClass))
	return m.loop.Run(ctx, stop, m.reconcile)
}

// onClass wakes the claims that wait for a new class.
func (m *modifier) onClass(before, after *storagev1.VolumeAttributesClass) {
	if after == nil {
		return
	}
	if before != nil && before.UID == after.UID {
		return
	}
	for _, key := range m.loop.Waiting() {
		b := m.bindingOf(key)
		if b == nil {
			continue
		}
		if nextClass(b.claim, afterTheCall) == after.Name || nextClass(b.claim, duringTheCall) == after.Name {
			m.loop.Wake(key)
		}
	}
}

// reconcile gives a claim's volume the attributes of the class that the claim names.
func (m *modifier) reconcile(ctx context.Context, key string) error {
	b := m.bindingOf(key)
	if b == nil || b.pv.Spec.CSI == nil { // an in-tree PersistentVolume cannot have a class
		m.records.Forget(key)
		return nil
	}

	x := m.records.Of(key, b.claim.UID)
	class := nextClass(b.claim, x.ended)
	if class == "" {
		m.records.Forget(key)
		return m.cancel(ctx, b)
	}

	if m.cfg.Moving(b.handle()) {
		return m.reportWait(b, &x.wait, v1.EventTypeNormal, ReasonModify, movingMessage)
	}
	end, err := m.begin(m.loop, b, order.Change)
	if err != nil {
		return err
	}
	defer end()
	return m.modify(ctx, b, x, class)
}

// cancel ends a modification that the user has taken back. Its status stays, because it may have had an effect.
func (m *modifier) cancel(ctx context.Context, b *binding) error {
	// An error of the driver stays too. Older versions also stored their own errors, with the step as the reason, and
	// those are removed.
	failure := findCondition(b.claim, v1.PersistentVolumeClaimVolumeModifyVolumeError)
	recorded := b.claim.Status.ModifyVolumeStatus
	outdated := failure != nil && recorded != nil && failure.Reason == string(recorded.Status)
	if !outdated && findCondition(b.claim, v1.PersistentVolumeClaimVolumeModifyingVolume) == nil {
		return nil
	}

	if err := m.recordIntent(ctx, b, func(claim *v1.PersistentVolumeClaim) {
		removeConditions(claim, v1.PersistentVolumeClaimVolumeModifyingVolume)
		if outdated {
			removeConditions(claim, v1.PersistentVolumeClaimVolumeModifyVolumeError)
		}
	}); err != nil {
		return err
	}
	m.cfg.Recorder.Eventf(b.claim, v1.EventTypeNormal, ReasonModifyCanceled, "Canceled the modification of volume %s: the claim names no class.", b.pv.Name)
	return nil
}

// modify records the class, calls the driver, and records the result.
func (m *modifier) modify(ctx context.Context, b *binding, x *modification, class string) error {
	ended := x.ended || !modifying(b.claim)
	req, err := m.request(ctx, b, class)
	switch {
	case err != nil && ended:
		return m.fail(ctx, b, class, v1.PersistentVolumeClaimModifyVolumePending, err)
	case err != nil:
		// An earlier call may still take effect. Pending would let another class overtake it.
		return m.fail(ctx, b, class, v1.PersistentVolumeClaimModifyVolumeInProgress, err)
	}

	// The status gets the class before the driver does, so that the next leader repeats the same call.
	if err := m.recordIntent(ctx, b, func(claim *v1.PersistentVolumeClaim) {
		claim.Status.ModifyVolumeStatus = &v1.ModifyVolumeStatus{TargetVolumeAttributesClassName: class, Status: v1.PersistentVolumeClaimModifyVolumeInProgress}
		setCondition(claim, v1.PersistentVolumeClaimVolumeModifyingVolume, "", "Modifying the volume to VolumeAttributesClass "+class+".")
	}); err != nil {
		return err
	}

	x.ended = false
	call, cancel := m.startCall(ctx, b, ReasonModify, fmt.Sprintf("Modifying volume %s to VolumeAttributesClass %s.", b.pv.Name, class))
	defer cancel()
	if _, err := m.cfg.Driver.ControllerModify(call, req); err != nil {
		x.ended = callEnded(err, ended)
		if status.Code(err) == codes.InvalidArgument {
			return m.fail(ctx, b, class, v1.PersistentVolumeClaimModifyVolumeInfeasible, err)
		}
		return m.fail(ctx, b, class, v1.PersistentVolumeClaimModifyVolumeInProgress, err)
	}

	if err := m.commit(ctx, b, class); err != nil {
		return m.reportUnrecorded(ctx, b, ReasonModifyFailed, err)
	}
	return nil
}

// commit records the class on the PersistentVolume, and only then on the claim.
func (m *modifier) commit(ctx context.Context, b *binding, class string) error {
	if err := m.writeVolume(ctx, b, maxConflicts, func(pv *v1.PersistentVolume) { pv.Spec.VolumeAttributesClassName = &class }); err != nil {
		return err
	}
	if err := m.recordResult(ctx, b, func(claim *v1.PersistentVolumeClaim) {
		claim.Status.CurrentVolumeAttributesClassName = &class
		claim.Status.ModifyVolumeStatus = nil
		removeConditions(claim, v1.PersistentVolumeClaimVolumeModifyingVolume, v1.PersistentVolumeClaimVolumeModifyVolumeError)
	}); err != nil {
		return err
	}
	m.cfg.Recorder.Eventf(b.claim, v1.EventTypeNormal, ReasonModifySuccessful, "Modified volume %s to VolumeAttributesClass %s.", b.pv.Name, class)
	return nil
}

func (m *modifier) request(ctx context.Context, b *binding, name string) (req *csi.ControllerModifyVolumeRequest, err error) {
	obj, _, _ := m.classes.GetByKey(name) // stores do not fail
	class, ok := obj.(*storagev1.VolumeAttributesClass)
	if !ok {
		return nil, errors.New("the class does not exist: create it, or name another")
	}

	req = &csi.ControllerModifyVolumeRequest{VolumeId: string(b.handle()), MutableParameters: map[string]string{}}
	maps.Copy(req.MutableParameters, class.Parameters)
	if m.cfg.ExtraModifyMetadata {
		maps.Copy(req.MutableParameters, map[string]string{
			csirequest.ParameterClaimName: b.claim.Name, csirequest.ParameterClaimNamespace: b.claim.Namespace, csirequest.ParameterVolumeName: b.pv.Name,
		})
	}

	// A volume without a secret for modifications uses the one for expansions.
	secret := new(modifySecret(b.pv))
	if secret.Name == "" || secret.Namespace == "" {
		secret = b.pv.Spec.CSI.ControllerExpandSecretRef
	}
	req.Secrets, err = csirequest.ReadSecret(ctx, m.cfg.Client, m.cfg.Timeout, secret)
	return req, err
}

func modifySecret(pv *v1.PersistentVolume) v1.SecretReference {
	return v1.SecretReference{Name: pv.Annotations[csirequest.AnnotationModifySecretName], Namespace: pv.Annotations[csirequest.AnnotationModifySecretNamespace]}
}

// fail reports a failure on the claim, and returns the result of the reconcile.
func (m *modifier) fail(ctx context.Context, b *binding, class string, step v1.PersistentVolumeClaimModifyVolumeStatus, cause error) error {
	if ctx.Err() != nil || errors.Is(cause, kube.ErrNotLeader) {
		return cause
	}

	// An infeasible class would be refused again, so it is retried slowly, unless the user has named another since.
	var retry string
	result := cause
	if step == v1.PersistentVolumeClaimModifyVolumeInfeasible && class == ptr.Deref(b.claim.Spec.VolumeAttributesClassName, "") {
		retry, result = m.retrySlowly(cause)
	}

	message := fmt.Sprintf("Failed to modify volume %s to VolumeAttributesClass %s: %s.", b.pv.Name, class, describe(cause))
	m.cfg.Recorder.Event(b.claim, v1.EventTypeWarning, ReasonModifyFailed, message+retry)

	writeErr := m.recordFailure(ctx, b, cause, func(claim *v1.PersistentVolumeClaim) {
		claim.Status.ModifyVolumeStatus = &v1.ModifyVolumeStatus{TargetVolumeAttributesClassName: class, Status: step}
		if answer, called := status.FromError(cause); called {
			setCondition(claim, v1.PersistentVolumeClaimVolumeModifyVolumeError, answer.Code().String(), message)
		}
	})
	return cmp.Or(writeErr, result)
}
