package resizer

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"google.golang.org/grpc/status"
	jsonpatch "gopkg.in/evanphx/json-patch.v4"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
)

// maxConflicts bounds the immediate attempts to record the result of a call.
const maxConflicts = 5

// recordIntent changes the claim's status, unless the claim has changed since it was read. It writes even if the status
// stays the same, which proves that a call is not based on a stale claim.
func (c *Controller) recordIntent(ctx context.Context, b *binding, change func(*v1.PersistentVolumeClaim)) error {
	return c.writeClaim(ctx, b, 0, change)
}

// recordResult changes the claim's status, whatever else has changed meanwhile.
func (c *Controller) recordResult(ctx context.Context, b *binding, change func(*v1.PersistentVolumeClaim)) error {
	return c.writeClaim(ctx, b, maxConflicts, change)
}

// recordFailure is recordResult for an error of the driver. Any other cause may stem from a stale claim.
func (c *Controller) recordFailure(ctx context.Context, b *binding, cause error, change func(*v1.PersistentVolumeClaim)) error {
	record := c.recordIntent
	if _, called := status.FromError(cause); called {
		record = c.recordResult
	}
	if err := record(ctx, b, change); err != nil {
		return fmt.Errorf("%w; %v", cause, err) //nolint:errorlint // a conflict must not end the backoff
	}
	return nil
}

// reportUnrecorded reports that the result of a call could not be written, and returns err.
func (c *Controller) reportUnrecorded(ctx context.Context, b *binding, reason string, err error) error {
	if ctx.Err() == nil && !apierrors.IsConflict(err) && !apierrors.IsNotFound(err) {
		c.cfg.Recorder.Eventf(b.claim, v1.EventTypeWarning, reason, "Failed to record the change of volume %s, retrying: %s", b.pv.Name, describe(err))
	}
	return err
}

func (c *Controller) writeClaim(ctx context.Context, b *binding, retries int, change func(*v1.PersistentVolumeClaim)) error {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()
	written, err := write(ctx, c.cfg.Client.CoreV1().PersistentVolumeClaims(b.claim.Namespace), b.claim, retries, change, "status")
	if err != nil {
		return fmt.Errorf("updating the status of claim %s: %w", b.key, err)
	}
	c.claims.Mutation(written)
	b.claim = written
	return nil
}

func (c *Controller) writeVolume(ctx context.Context, b *binding, retries int, change func(*v1.PersistentVolume)) error {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()
	written, err := write(ctx, c.cfg.Client.CoreV1().PersistentVolumes(), b.pv, retries, change)
	if err != nil {
		return fmt.Errorf("updating PersistentVolume %s: %w", b.pv.Name, err)
	}
	c.volumes.Mutation(written)
	b.pv = written
	return nil
}

type object[T any] interface {
	*T
	metav1.Object
	DeepCopy() *T
}

type resourceClient[T any] interface {
	kube.Patcher[T]
	Get(ctx context.Context, name string, opts metav1.GetOptions) (*T, error)
}

// write patches exactly the version of obj. After a conflict it retries on the live object, if that has the same UID.
func write[T any, P object[T]](ctx context.Context, client resourceClient[T], obj P, retries int, change func(P), subresources ...string) (P, error) {
	for ; ; retries-- {
		patch, err := patchOf(obj, change)
		if err != nil {
			return nil, err
		}
		written, err := client.Patch(ctx, obj.GetName(), types.MergePatchType, patch, metav1.PatchOptions{}, subresources...)
		if !apierrors.IsConflict(err) || retries == 0 {
			return written, err
		}
		live, readErr := client.Get(ctx, obj.GetName(), metav1.GetOptions{})
		if readErr != nil || P(live).GetUID() != obj.GetUID() {
			return nil, err
		}
		obj = live
	}
}

// patchOf returns what change does to obj as a merge patch, with obj's resourceVersion as its precondition.
func patchOf[T any, P object[T]](obj P, change func(P)) ([]byte, error) {
	edited := P(obj.DeepCopy())

	// The cache drops this annotation. Without it, removing the last other one would remove them all.
	annotations := edited.GetAnnotations()
	if len(annotations) == 0 {
		annotations = map[string]string{}
	}
	annotations[v1.LastAppliedConfigAnnotation] = ""
	edited.SetAnnotations(annotations)

	// The patch has only what differs, so the resourceVersion is left out of before and put into after.
	edited.SetManagedFields(nil)
	edited.SetResourceVersion("")
	before, err := json.Marshal(edited)
	if err != nil {
		return nil, fmt.Errorf("encoding a patch: %w", err)
	}

	change(edited)
	edited.SetResourceVersion(obj.GetResourceVersion())
	after, err := json.Marshal(edited)
	if err != nil {
		return nil, fmt.Errorf("encoding a patch: %w", err)
	}
	return jsonpatch.CreateMergePatch(before, after)
}

func findCondition(claim *v1.PersistentVolumeClaim, kind v1.PersistentVolumeClaimConditionType) *v1.PersistentVolumeClaimCondition {
	for i := range claim.Status.Conditions {
		if claim.Status.Conditions[i].Type == kind {
			return &claim.Status.Conditions[i]
		}
	}
	return nil
}

// setCondition keeps the time of a condition that is already true, so that a retry changes nothing.
func setCondition(claim *v1.PersistentVolumeClaim, kind v1.PersistentVolumeClaimConditionType, reason, message string) {
	if findCondition(claim, kind) == nil {
		claim.Status.Conditions = append(claim.Status.Conditions, v1.PersistentVolumeClaimCondition{Type: kind, LastTransitionTime: metav1.Now()})
	}
	condition := findCondition(claim, kind)
	condition.Status, condition.Reason, condition.Message = v1.ConditionTrue, reason, message
}

func removeConditions(claim *v1.PersistentVolumeClaim, kinds ...v1.PersistentVolumeClaimConditionType) {
	claim.Status.Conditions = slices.DeleteFunc(claim.Status.Conditions, func(c v1.PersistentVolumeClaimCondition) bool { return slices.Contains(kinds, c.Type) })
}

// setStorage sets the entry for storage in a map of resources, which may be nil.
func setStorage[M ~map[v1.ResourceName]V, V any](resources *M, value V) {
	if *resources == nil {
		*resources = M{}
	}
	(*resources)[v1.ResourceStorage] = value
}
