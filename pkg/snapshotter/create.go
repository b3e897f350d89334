package snapshotter

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ha-sidecar/ha-sidecar/internal/controlloop"
	"github.com/ha-sidecar/ha-sidecar/internal/order"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// A snapshot that is not ready is polled after a tenth of its age, within these bounds.
const minPoll, maxPoll = time.Second, 30 * time.Second

// uncertain reports whether a call may have created a snapshot that the content does not name.
func (r *reconciler) uncertain(c *content) bool {
	return c.has(r.beingCreated()) && c.id == "" && len(c.volumes) > 0 && !c.inGroup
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
	encoded, _ := json.Marshal(req) // it has only strings
	if c, err = r.patch(ctx, c, fields{"annotations": fields{r.beingCreated(): "yes", annotationRequest: string(encoded)}}, nil); err != nil {
		return err
	}
	s, err := r.callCreate(call, c, req, secrets)
	if err == nil {
		return r.commit(ctx, c, s)
	}
	// This was the only call, so its refusal proves that there is no snapshot.
	if volume.OutcomeOf(err) != volume.OutcomeUncertain {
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
	s, err := r.callCreate(call, c, req, secrets)
	switch {
	case err == nil:
		return r.commit(ctx, c, s)
	case !r.abandoned(c) || missing != nil || !answered(err):
		p.failingSince = time.Time{}
	case p.failingSince.IsZero():
		p.failingSince = time.Now()
	case time.Since(p.failingSince) >= max(r.cfg.RetryIntervalMax, r.cfg.Timeout):
		r.warn(c, r.creationFailed, fmt.Sprintf("Giving up on snapshot %s, which is no longer wanted. If the storage has it, delete it there. The driver keeps answering: %v", req.Name, err))
		_, err = r.clearRequest(ctx, c)
		return err
	}
	return r.fail(ctx, c, explainMissing(err, missing))
}

// answered reports whether the driver has looked for the snapshot, and ended the call with an error.
func answered(err error) bool {
	st, ok := status.FromError(err)
	return ok && !slices.Contains([]codes.Code{
		codes.Canceled, codes.DeadlineExceeded, codes.Unavailable, codes.Aborted, codes.PermissionDenied, codes.Unauthenticated,
	}, st.Code())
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
		return s, errors.New("the driver reported success, but no snapshot ID")
	}
	return s, err
}

// commit writes the new snapshot to the status, and only then removes the request.
func (r *reconciler) commit(ctx context.Context, c *content, s snapshot) error {
	r.records.Of(c.Name, c.UID).reply = s
	c, err := r.recordSnapshot(ctx, c, s)
	if err != nil {
		return err
	}
	r.records.Forget(c.Name)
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

func (r *reconciler) clearRequest(ctx context.Context, c *content) (*content, error) {
	return r.patch(ctx, c, fields{"annotations": fields{r.beingCreated(): nil, annotationRequest: nil}}, nil)
}

// poll checks whether a snapshot is ready. It writes only a change.
func (r *reconciler) poll(ctx context.Context, c *content) error {
	s, err := r.check(ctx, c)
	if err != nil {
		return err
	}
	if s.ready || !c.recorded || c.failure != "" {
		if c, err = r.recordSnapshot(ctx, c, s); err != nil || c.ready {
			return err
		}
	}
	return controlloop.After(min(max(time.Since(c.CreationTimestamp.Time)/10, minPoll), maxPoll), nil)
}

func (r *reconciler) check(ctx context.Context, c *content) (s snapshot, err error) {
	if !r.kind.canGet(c) {
		return r.checkByCreate(ctx, c)
	}
	secrets, err := r.pollSecrets(ctx, c)
	if err == nil {
		call, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
		defer cancel()
		s, err = r.kind.get(call, c, secrets)
	}
	if err != nil {
		return s, r.fail(ctx, c, err)
	}
	return s, nil
}

// checkByCreate repeats the call that has created the snapshot. For a stale content, that could create it anew.
func (r *reconciler) checkByCreate(ctx context.Context, c *content) (s snapshot, err error) {
	if err := r.confirm(ctx, c); err != nil {
		return s, err
	}
	req, err := r.requestOf(c)
	if err != nil {
		return s, r.fail(ctx, c, err)
	}
	secrets, _, err := r.secrets(ctx, c)
	if err != nil {
		return s, r.fail(ctx, c, err)
	}
	if s, err = r.callCreate(ctx, c, req, secrets); err == nil && s.id != c.id {
		err = fmt.Errorf("the driver answered the same request with snapshot %s instead of %s; delete %[1]s on the storage", s.id, c.id)
	}
	if err != nil {
		return s, r.fail(ctx, c, err)
	}
	return s, nil
}
