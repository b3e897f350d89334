package snapshotter

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
)

// maxMessage bounds an error in an event or a status, in bytes.
const maxMessage = 1024

// fields is a part of a merge patch. A nil value removes the field.
type fields map[string]any

// patch writes metadata, or else the status, of exactly the content's version.
func (r *reconciler) patch(ctx context.Context, c *content, metadata, status fields) (*content, error) {
	body := fields{}
	var subresources []string
	if metadata == nil {
		metadata = fields{}
		body["status"] = status
		subresources = []string{"status"}
	}
	metadata["resourceVersion"] = c.ResourceVersion
	body["metadata"] = metadata

	ctx, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	defer cancel()
	u, err := kube.MergePatch(ctx, r.cfg.Dynamic.Resource(r.resource("contents")), c.Name, body, subresources...)
	if err != nil {
		return nil, fmt.Errorf("updating content %s: %w", c.Name, err)
	}
	written, err := r.parse(u)
	if err == nil {
		r.contents.Mutation(written)
	}
	return written, err
}

// confirm returns a conflict unless the content is the current version. Call it before a call that no write precedes.
func (r *reconciler) confirm(ctx context.Context, c *content) error {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	defer cancel()
	live, err := r.cfg.Dynamic.Resource(r.resource("contents")).Get(ctx, c.Name, metav1.GetOptions{})
	switch {
	case err != nil && !apierrors.IsNotFound(err):
		return fmt.Errorf("reading content %s: %w", c.Name, err)
	case err != nil || live.GetResourceVersion() != c.ResourceVersion:
		return apierrors.NewConflict(r.resource("contents").GroupResource(), c.Name, errors.New("the cache is stale"))
	}
	return nil
}

// recordSnapshot writes what the driver has reported. The handle, the time and the size never change.
func (r *reconciler) recordSnapshot(ctx context.Context, c *content, s snapshot) (*content, error) {
	s.id = cmp.Or(c.id, s.id)
	s.created = cmp.Or(c.created, s.created, time.Now())
	s.size = cmp.Or(c.size, s.size)

	status := r.kind.status(c, s)
	status["readyToUse"] = s.ready
	status["error"] = nil
	return r.patch(ctx, c, nil, status)
}

// recordFailure writes a failure to the status, from which snapshot-controller copies it to the owner.
func (r *reconciler) recordFailure(ctx context.Context, c *content, cause error) (*content, error) {
	if ctx.Err() != nil || errors.Is(cause, kube.ErrNotLeader) {
		return c, nil //nolint:nilerr // the end of this leader is no failure of the snapshot
	}

	message := "Failed to create the snapshot: " + cause.Error()
	if c.id != "" {
		message = "Failed to check the snapshot: " + cause.Error()
	}
	message = text.Truncate(message, maxMessage)
	if message == c.failure {
		return c, nil
	}

	reason := r.creationFailed
	if c.id != "" || c.failure != "" {
		reason = r.checkFailed
	}
	r.warn(c, reason, message)
	return r.patch(ctx, c, nil, fields{"readyToUse": false, "error": fields{"time": metav1.Now(), "message": message}})
}

// fail reports an attempt to create or check a snapshot, and returns the result of the reconcile.
func (r *reconciler) fail(ctx context.Context, c *content, cause error) error {
	_, err := r.recordFailure(ctx, c, cause)
	return withWriteError(cause, err)
}

func withWriteError(cause, err error) error {
	if err == nil {
		return cause
	}
	return fmt.Errorf("%w; %v", cause, err) //nolint:errorlint // a conflict must not end the backoff
}

// warnOnce reports a lasting state, and repeats that only before the event expires.
func (r *reconciler) warnOnce(c *content, reason, message string) {
	if r.records.Of(c.Name, c.UID).reported.Due(reason, message, time.Now()) {
		r.warn(c, reason, message)
	}
}

// warn records an event on a content. message must not name its owner, because Kubernetes stores the event in the
// namespace default.
func (r *reconciler) warn(c *content, reason, message string) {
	ref := &v1.ObjectReference{APIVersion: r.api.String(), Kind: r.owner + "Content", Name: c.Name, UID: c.UID}
	r.cfg.Recorder.Event(ref, v1.EventTypeWarning, reason, text.Truncate(message, maxMessage))
}
