package resizer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/csirequest"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/csi/controlloop"
)

// Annotations that Kubernetes reads.
const (
	// annotationPreResize on a PersistentVolume is the size of its filesystem until the node has expanded that. A claim
	// that binds later starts with this size.
	annotationPreResize = "volume.alpha.kubernetes.io/pre-resize-capacity"
	// annotationNoNodeExpansion on a claim keeps the kubelets from expanding a shared volume.
	annotationNoNodeExpansion = "volume.kubernetes.io/node-expansion-not-required"
)

var resizeConditions = []v1.PersistentVolumeClaimConditionType{
	v1.PersistentVolumeClaimResizing, v1.PersistentVolumeClaimFileSystemResizePending,
	v1.PersistentVolumeClaimControllerResizeError, v1.PersistentVolumeClaimNodeResizeError,
}

// expander is one run of the expansion.
type expander struct {
	*Controller
	loop     *controlloop.Loop
	nodeOnly bool
	records  controlloop.Records[expansion]
	// reservations has, for each claim that waits for an unpublish, the function that lets the next publish go ahead.
	reservations sync.Map
}

// expansion is what the claim's status does not say. Losing it costs one call.
type expansion struct {
	// ended: the last call is known not to be running.
	ended bool
	// offline: the driver has refused the last call because the volume was in use.
	offline bool
	// delayed: the slow retry after a node's refusal has been scheduled.
	delayed bool
	wait    wait
	// reply is kept until it is recorded, because some drivers ask for a node expansion only in their first one.
	reply *csi.ControllerExpandVolumeResponse
}

// idle reports whether no call can be running. The claim may be stale, so the result is kept only after a write.
func (x *expansion) idle(claim *v1.PersistentVolumeClaim) bool {
	return x.ended || resizeStatus(claim) != v1.PersistentVolumeClaimControllerResizeInProgress
}

// RunExpansion expands volumes until stop is closed or ctx ends. Only ctx cancels the calls in flight. With nodeOnly
// the driver is not called, and the kubelet does all the work. Only the leader may run it, once at a time.
func (c *Controller) RunExpansion(ctx context.Context, stop <-chan struct{}, nodeOnly bool) error {
	sizeChanged := func(before, after *v1.PersistentVolumeClaim) bool {
		return !before.Spec.Resources.Requests.Storage().Equal(*after.Spec.Resources.Requests.Storage())
	}
	e := &expander{Controller: c, nodeOnly: nodeOnly, loop: c.newLoop("-pvc", sizeChanged)}
	if c.podInformer != nil {
		e.loop.Watch(c.podInformer, cache.ResourceEventHandlerFuncs{}) // only to wait for the cache
	}
	defer e.cancelReservations()
	return e.loop.Run(ctx, stop, e.reconcile)
}

// reconcile gives a claim's volume the size that the claim asks for.
func (e *expander) reconcile(ctx context.Context, key string) error {
	// The previous reservation lasts until awaitTurn has made the next, so that no publish gets in between.
	cancelPrevious := e.takeReservation(key)
	defer cancelPrevious()

	b := e.bindingOf(key)
	if b == nil {
		e.records.Forget(key)
		return nil
	}
	if err := e.clearPreResize(ctx, b); err != nil {
		return err
	}

	x := e.records.Of(key, b.claim.UID)
	size, due := nextSize(b.claim, b.pv, x.idle(b.claim), e.nodeOnly)
	if !due {
		e.records.Forget(key)
		return e.clearResizing(ctx, b)
	}

	if err := e.awaitNodeRetry(ctx, b, x, size); err != nil {
		return err
	}
	end, err := e.awaitTurn(b, x)
	if err != nil {
		return err
	}
	defer end()
	return e.expand(ctx, b, x, size)
}

// clearPreResize removes annotationPreResize once the filesystem is as large as the volume.
func (e *expander) clearPreResize(ctx context.Context, b *binding) error {
	if !metav1.HasAnnotation(b.pv.ObjectMeta, annotationPreResize) || b.claim.Status.Capacity.Storage().Cmp(*b.pv.Spec.Capacity.Storage()) < 0 {
		return nil
	}
	return e.writeVolume(ctx, b, 0, func(pv *v1.PersistentVolume) { delete(pv.Annotations, annotationPreResize) })
}

// clearResizing removes the condition Resizing that another resizer has left on a claim that waits for the kubelet.
func (e *expander) clearResizing(ctx context.Context, b *binding) error {
	if findCondition(b.claim, v1.PersistentVolumeClaimResizing) == nil || findCondition(b.claim, v1.PersistentVolumeClaimFileSystemResizePending) == nil {
		return nil
	}
	return e.recordIntent(ctx, b, func(claim *v1.PersistentVolumeClaim) { removeConditions(claim, v1.PersistentVolumeClaimResizing) })
}

// expand records the size, calls the driver, and records the result.
func (e *expander) expand(ctx context.Context, b *binding, x *expansion, size resource.Quantity) error {
	req, err := e.request(ctx, b, size)
	if err != nil {
		return e.fail(ctx, b, size, err)
	}

	// The status gets the size before the driver does, so that the next leader repeats the same call.
	idle := x.idle(b.claim)
	if err := e.recordIntent(ctx, b, func(claim *v1.PersistentVolumeClaim) {
		if !claim.Status.AllocatedResources.Storage().Equal(size) {
			removeConditions(claim, resizeConditions...)
		}
		setCondition(claim, v1.PersistentVolumeClaimResizing, "", "")
		setStorage(&claim.Status.AllocatedResources, size)
		setStorage(&claim.Status.AllocatedResourceStatuses, v1.PersistentVolumeClaimControllerResizeInProgress)
		delete(claim.Annotations, annotationNoNodeExpansion)
	}); err != nil {
		return err
	}
	x.ended = idle

	// An earlier reconcile may have left a sufficient reply, which it failed to record.
	if x.reply.GetCapacityBytes() < size.Value() {
		if err := e.call(ctx, b, x, req); err != nil {
			if x.offline && e.inUse(b) {
				e.loop.Wake(b.key) // to wait for the unpublish instead of a retry
			}
			return e.fail(ctx, b, size, err)
		}
	}

	// Any growth is recorded, even if it is less than the request.
	grown := x.reply.GetCapacityBytes()
	if grown > b.claim.Status.Capacity.Storage().Value() {
		if err := e.commit(ctx, b, *resource.NewQuantity(grown, resource.BinarySI), x.reply.GetNodeExpansionRequired()); err != nil {
			return e.reportUnrecorded(ctx, b, ReasonResizeFailed, err)
		}
	}
	*x = expansion{ended: true}

	if grown < size.Value() {
		return e.fail(ctx, b, size, fmt.Errorf("the driver reported success, but a size of only %d bytes", grown))
	}
	return nil
}

// request has only the volume and the size if the driver is not called.
func (e *expander) request(ctx context.Context, b *binding, size resource.Quantity) (req *csi.ControllerExpandVolumeRequest, err error) {
	req = &csi.ControllerExpandVolumeRequest{VolumeId: string(b.handle()), CapacityRange: &csi.CapacityRange{RequiredBytes: size.Value()}}
	if e.nodeOnly {
		return req, nil
	}

	req.VolumeCapability, err = csirequest.CapabilityOf(b.csi, "", e.cfg.Capabilities().SingleNodeMultiWriter)
	if err != nil {
		return nil, err
	}
	req.Secrets, err = csirequest.ReadSecret(ctx, e.cfg.Client, e.cfg.Timeout, b.csi.Spec.CSI.ControllerExpandSecretRef)
	return req, err
}

// call asks the driver, and notes the answer in x.
func (e *expander) call(ctx context.Context, b *binding, x *expansion, req *csi.ControllerExpandVolumeRequest) error {
	size := req.GetCapacityRange().GetRequiredBytes()
	endedBefore := x.ended
	x.ended = false

	ctx, cancel := e.startCall(ctx, b, ReasonResizing, "External resizer is resizing volume "+b.pv.Name)
	defer cancel()
	if e.nodeOnly {
		x.reply = &csi.ControllerExpandVolumeResponse{CapacityBytes: size, NodeExpansionRequired: true}
		return nil
	}

	// FailedPrecondition is how a driver says that it cannot expand a volume that is in use.
	reply, err := e.cfg.Driver.ControllerExpand(ctx, req)
	x.offline = !e.cfg.IgnoreUse && status.Code(err) == codes.FailedPrecondition
	if err != nil {
		x.ended = callEnded(err, endedBefore)
		return err
	}

	x.reply = &csi.ControllerExpandVolumeResponse{CapacityBytes: reply.GetCapacityBytes(), NodeExpansionRequired: reply.GetNodeExpansionRequired()}
	if x.reply.CapacityBytes <= 0 {
		klog.FromContext(ctx).Info("The driver reported no capacity after an expansion; assuming the requested size", "bytes", size)
		x.reply.CapacityBytes = max(size, b.pv.Spec.Capacity.Storage().Value())
	}
	return nil
}

// commit records a new size on the PersistentVolume. Then it finishes the claim's expansion, or hands it to the kubelet.
func (e *expander) commit(ctx context.Context, b *binding, size resource.Quantity, onNode bool) error {
	before := *b.claim.Status.Capacity.Storage()
	if err := e.writeVolume(ctx, b, maxConflicts, func(pv *v1.PersistentVolume) {
		setStorage(&pv.Spec.Capacity, size)
		if onNode && !metav1.HasAnnotation(pv.ObjectMeta, annotationPreResize) {
			pv.Annotations[annotationPreResize] = before.String()
		}
	}); err != nil {
		return err
	}
	e.cfg.Expanded(b.pv)

	// Some drivers ask for a node expansion only in their first reply, which an earlier leader may have got.
	onNode = metav1.HasAnnotation(b.pv.ObjectMeta, annotationPreResize)
	if err := e.recordResult(ctx, b, func(claim *v1.PersistentVolumeClaim) {
		// The kubelet of Kubernetes 1.31 does not wait for this write, and may have finished the expansion already.
		if claim.Status.Capacity.Storage().Cmp(size) >= 0 {
			return
		}

		if onNode {
			// Some operators create no pod for a claim that is Resizing, and without a pod the expansion never ends.
			removeConditions(claim, v1.PersistentVolumeClaimResizing, v1.PersistentVolumeClaimControllerResizeError)
			setCondition(claim, v1.PersistentVolumeClaimFileSystemResizePending, "", "The volume has grown. The kubelet expands the filesystem once a pod uses the claim.")
			setStorage(&claim.Status.AllocatedResourceStatuses, v1.PersistentVolumeClaimNodeResizePending)
		} else {
			removeConditions(claim, resizeConditions...)
			setStorage(&claim.Status.Capacity, size)
			delete(claim.Status.AllocatedResourceStatuses, v1.ResourceStorage)
			claim.Annotations[annotationNoNodeExpansion] = "true"
		}
	}); err != nil {
		return err
	}

	if onNode {
		e.cfg.Recorder.Eventf(b.claim, v1.EventTypeNormal, ReasonFileSystemResizeRequired, "Expanded volume %s to %s. The kubelet still has to expand it on the node.", b.pv.Name, &size)
	} else {
		e.cfg.Recorder.Eventf(b.claim, v1.EventTypeNormal, ReasonResizeSuccessful, "Expanded volume %s to %s.", b.pv.Name, &size)
	}
	return nil
}

// fail reports a failure on the claim, and returns the result of the reconcile.
func (e *expander) fail(ctx context.Context, b *binding, size resource.Quantity, cause error) error {
	if ctx.Err() != nil || errors.Is(cause, kube.ErrNotLeader) {
		return cause
	}

	// An infeasible size would be refused again, so it is retried slowly, unless the user has changed the request since.
	code := status.Code(cause)
	infeasible := code == codes.InvalidArgument || code == codes.OutOfRange || code == codes.NotFound
	next, _ := nextSize(b.claim, b.pv, afterTheCall, e.nodeOnly)
	var retry string
	result := cause
	if infeasible && next.Equal(size) {
		retry, result = e.retrySlowly(cause)
	}

	message := fmt.Sprintf("Failed to expand volume %s to %s: %s.%s", b.pv.Name, &size, describe(cause), retry)
	if code == codes.OutOfRange {
		message += fmt.Sprintf(" The request can be lowered to any size above %s.", b.claim.Status.Capacity.Storage())
	}
	e.cfg.Recorder.Event(b.claim, v1.EventTypeWarning, ReasonResizeFailed, message)

	if !callEnded(cause, false) {
		return cause // only the driver's final answer is a condition
	}
	writeErr := e.recordFailure(ctx, b, cause, func(claim *v1.PersistentVolumeClaim) {
		setCondition(claim, v1.PersistentVolumeClaimControllerResizeError, "", message)
		if infeasible {
			setStorage(&claim.Status.AllocatedResourceStatuses, v1.PersistentVolumeClaimControllerResizeInfeasible)
		}
	})
	return cmp.Or(writeErr, result)
}
