package snapshotter

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ha-sidecar/ha-sidecar/internal/controlloop"
	"github.com/ha-sidecar/ha-sidecar/internal/order"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// deleteByHand is the remedy for a snapshot that may exist without a content.
const deleteByHand = "If the storage has it, delete it there."

// uncertain reports whether a call may have created a snapshot that the content does not name.
func (r *reconciler) uncertain(c *content) bool {
	return c.has(r.beingCreated()) && c.lacksSnapshot()
}

// create records the request for a new snapshot, and calls the driver.
func (r *reconciler) create(ctx context.Context, c *content) error {
	for _, handle := range c.volumes {
		if obstacle := r.cfg.Obstacle(handle); obstacle != nil {
			if err := r.recordFailure(ctx, c, r.creationFailed, "The snapshot is not created yet: "+obstacle.Error()); err != nil {
				return err
			}
			return controlloop.After(recheck, nil)
		}
	}
	req, err := r.requestOf(c)
	if err != nil {
		return r.fail(ctx, c, err)
	}
	secrets, _, err := r.secrets(ctx, c)
	if err != nil {
		return r.fail(ctx, c, err)
	}
	call, end, err := r.begin(ctx, c)
	if err != nil {
		return err
	}
	defer end()
	if c, err = r.recordRequest(ctx, c, req); err != nil {
		return err
	}
	r.records.Of(c.Name, c.UID).sent = req
	s, err := r.callCreate(call, c, req, secrets)
	if err == nil {
		return r.commit(ctx, c, s)
	}
	// This was the only call, so its refusal proves that there is no snapshot.
	if volume.OutcomeOf(err) != volume.OutcomeUncertain {
		r.records.Forget(c.Name)
		if cleared, clearErr := r.clearRequest(ctx, c); clearErr == nil {
			c = cleared
		}
	}
	return r.fail(ctx, c, err)
}

// resume repeats an uncertain call until the driver names the snapshot. A refusal says nothing about the earlier call.
func (r *reconciler) resume(ctx context.Context, c *content) error {
	p := r.records.Of(c.Name, c.UID)
	if p.reply.id != "" {
		return r.commit(ctx, c, p.reply)
	}
	req, err := r.requestOf(c)
	if err != nil {
		return r.fail(ctx, c, err)
	}
	secrets, missing, err := r.secrets(ctx, c)
	if err != nil {
		return r.fail(ctx, c, err)
	}
	call, end, err := r.begin(ctx, c)
	if err != nil {
		return err
	}
	defer end()
	if err := r.confirm(ctx, c); err != nil {
		return err
	}
	p.inherited, p.sent = p.inherited || p.sent.Name == "", req
	s, err := r.callCreate(call, c, req, secrets)
	switch {
	case err == nil:
		return r.commit(ctx, c, s)
	case !r.abandoned(c) || !answered(err):
		p.failingSince = time.Time{}
	case p.failingSince.IsZero():
		p.failingSince = time.Now()
	case time.Since(p.failingSince) >= max(r.cfg.RetryIntervalMax, r.cfg.Timeout):
		r.warn(c, r.creationFailed, fmt.Sprintf("Giving up on snapshot %s, which is no longer wanted. %s The driver keeps answering: %v", req.Name, deleteByHand, err))
		p.sent = request{}
		_, err = r.clearRequest(ctx, c)
		return err
	}
	return r.fail(ctx, c, explainMissing(err, missing))
}

// reportUnnamed reports a content that has gone while its call was uncertain: under Retain, or without its finalizer.
func (r *reconciler) reportUnnamed(c *content) {
	if !r.uncertain(c) || c.owner.UID == "" {
		return
	}
	req, err := recordedRequest(c)
	if err != nil {
		req.Name = r.snapshotName(c.owner.UID)
	}
	r.warn(c, r.creationFailed, fmt.Sprintf("The content has gone before the driver confirmed snapshot %s. %s", req.Name, deleteByHand))
}

// answered reports whether the driver has ended the call with an error, and is no longer at work on it.
func answered(err error) bool {
	st, ok := status.FromError(err)
	return ok && !slices.Contains([]codes.Code{codes.Canceled, codes.DeadlineExceeded, codes.Unavailable, codes.Aborted}, st.Code())
}

// begin orders a create with the other calls on its volumes. A fence cancels the returned context.
func (r *reconciler) begin(ctx context.Context, c *content) (call context.Context, end func(), err error) {
	call, cancel := context.WithCancel(ctx)
	name := c.Name
	ended, busy := r.cfg.Order.Begin(order.Call{Kind: order.Copy, Volumes: c.volumes, Wake: func() { r.loop.Wake(name) }, Interrupt: cancel})
	if busy != nil {
		cancel()
		return nil, nil, controlloop.After(recheck, nil)
	}
	return call, func() {
		cancel()
		ended()
	}, nil
}

func (r *reconciler) callCreate(ctx context.Context, c *content, req request, secrets map[string]string) (snapshot, error) {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	defer cancel()
	s, err := r.kind.create(ctx, c, req, secrets)
	if err == nil && s.id == "" {
		return s, status.Error(codes.Internal, "the driver reported success, but no snapshot ID")
	}
	return s, err
}

// commit writes the new snapshot to the status, and only then removes the request.
func (r *reconciler) commit(ctx context.Context, c *content, s snapshot) error {
	p := r.records.Of(c.Name, c.UID)
	p.reply = s
	c, err := r.recordSnapshot(ctx, c, s)
	if err != nil {
		return err
	}
	if !p.inherited {
		r.records.Forget(c.Name)
	}
	r.changed(c)
	if _, err := r.clearRequest(ctx, c); err != nil || c.ready || c.DeletionTimestamp != nil {
		return err
	}
	return controlloop.After(minPoll, nil)
}

func (r *reconciler) changed(c *content) {
	for _, handle := range c.volumes {
		r.cfg.Changed(handle)
	}
}

func (r *reconciler) recordRequest(ctx context.Context, c *content, req request) (*content, error) {
	encoded, _ := json.Marshal(req) // it has only strings
	return r.patch(ctx, c, fields{"annotations": fields{r.beingCreated(): "yes", annotationRequest: string(encoded)}}, nil)
}

// restoreRequest records the request of an uncertain call again if the content has lost it. To add its own annotation,
// snapshot-controller replaces all with those in its cache.
func (r *reconciler) restoreRequest(ctx context.Context, c *content) (*content, error) {
	if c.lacksSnapshot() && !c.has(annotationRequest) {
		if sent := r.records.Of(c.Name, c.UID).sent; sent.Name != "" {
			return r.recordRequest(ctx, c, sent)
		}
	}
	return c, nil
}

func (r *reconciler) clearRequest(ctx context.Context, c *content) (*content, error) {
	return r.patch(ctx, c, fields{"annotations": fields{r.beingCreated(): nil, annotationRequest: nil}}, nil)
}
