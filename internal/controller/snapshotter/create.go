package snapshotter

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"

	"github.com/ha-sidecar/ha-sidecar/internal/base/csirequest"
	"github.com/ha-sidecar/ha-sidecar/internal/csi/controlloop"
	"github.com/ha-sidecar/ha-sidecar/internal/csi/order"
)

// errFenced is the cause with which a fence cancels a call.
var errFenced = errors.New("a fence of its volume has interrupted the call, which is repeated")

// uncertain reports whether the driver may still be at work on a call that creates the content's snapshot.
func (r *reconciler) uncertain(c *content) bool {
	return c.has(r.beingCreated()) && c.createsSnapshot() && !c.ready
}

// create makes the call that creates a snapshot. The same call polls it: only then do some drivers go on with an
// upload, or report that it has failed.
func (r *reconciler) create(ctx context.Context, c *content) error {
	// The first call begins a snapshot. A later one repeats an uncertain call, or polls.
	first := !c.recorded && !r.uncertain(c)
	if first {
		// Without the finalizer, a deletion during the call would leak the snapshot.
		if !r.protected(c) {
			return nil
		}
		for _, handle := range c.volumes {
			if obstacle := r.cfg.Obstacle(handle); obstacle != nil {
				return r.postpone(c, obstacle)
			}
		}
	}

	req, err := r.requestOf(c)
	if err != nil {
		return r.fail(ctx, c, err)
	}
	secrets, err := r.readSecret(ctx, r.secretOf(c))
	if err != nil {
		return r.fail(ctx, c, err)
	}

	call, end, err := r.begin(ctx, c)
	if err != nil {
		return err
	}
	defer end()

	// The cached content may be stale, and its snapshot deleted since. The call would then create it again. Both the
	// write and the read fail for such a content.
	if first {
		c, err = r.recordRequest(ctx, c, req)
	} else {
		err = r.confirm(ctx, c)
	}
	if err != nil {
		return err
	}
	if !c.recorded {
		r.noteSent(c, req, first)
	}

	s, err := r.callCreate(call, c, req, secrets)
	switch {
	case err == nil:
		return r.commit(ctx, c, s)
	case errors.Is(context.Cause(call), errFenced):
		return r.postpone(c, errFenced)
	}
	return withWriteError(err, r.recordFailedCall(ctx, c, req, err))
}

// postpone keeps a wait out of status.error, at which backup tools give up.
func (r *reconciler) postpone(c *content, why error) error {
	r.warnOnce(c, r.creationFailed, fmt.Sprintf("The snapshot is not created yet: %v.", why))
	return controlloop.After(recheck, nil)
}

// noteSent remembers the request of a call. It warns if the previous call had other parameters, because that one may
// have created a second snapshot.
func (r *reconciler) noteSent(c *content, req request, first bool) {
	p := r.records.Of(c.Name, c.UID)
	if p.sent.Name == "" {
		p.inherited = !first // this process has sent nothing, so any earlier call was another's
	} else if !maps.Equal(p.sent.Parameters, req.Parameters) {
		r.warn(c, r.creationFailed, fmt.Sprintf("The parameters have changed, and a call with the old ones may have left a snapshot named %s. "+
			"Once the content is ready, delete any such snapshot on the storage, except the one in the content's status.", p.sent.Name))
	}
	p.sent = req
}

// recordFailedCall writes the error, and leaves a request on the content only if the call must be repeated.
func (r *reconciler) recordFailedCall(ctx context.Context, c *content, req request, cause error) error {
	c, err := r.recordFailure(ctx, c, cause)
	if err != nil {
		return err
	}

	if csirequest.IsFinalAnswer(cause) {
		return r.clearRequest(ctx, c)
	}

	// A wrong parameter may be why the driver never answers, so the next call gets the class's current ones.
	if current, err := r.newRequest(c); err == nil {
		req.Parameters = current.Parameters
	}
	_, err = r.recordRequest(ctx, c, req)
	return err
}

// begin orders a create with the other calls on its volumes. A fence cancels the returned context.
func (r *reconciler) begin(ctx context.Context, c *content) (call context.Context, end func(), err error) {
	if c.recorded {
		return ctx, func() {}, nil // the snapshot is already cut
	}
	call, cancel := context.WithCancelCause(ctx)
	name := c.Name
	ended, busy := r.cfg.Order.Begin(order.Call{Kind: order.Copy, Volumes: c.volumes, Wake: func() { r.loop.Wake(name) }, Interrupt: func() { cancel(errFenced) }})
	if busy != nil {
		cancel(nil)
		return nil, nil, controlloop.After(recheck, nil)
	}
	return call, func() {
		cancel(nil)
		ended()
	}, nil
}

func (r *reconciler) callCreate(ctx context.Context, c *content, req request, secrets map[string]string) (snapshot, error) {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	defer cancel()
	s, err := r.kind.create(ctx, c, req, secrets)
	switch {
	case err != nil:
		return s, err
	case s.id == "":
		return s, errors.New("the driver reported success, but no snapshot ID")
	case c.recorded && s.id != c.id:
		r.warnOnce(c, r.checkFailed, fmt.Sprintf("The driver answered the same request with snapshot %s instead of %s. Check whether the storage has both.", s.id, c.id))
	}
	return s, nil
}

func (r *reconciler) recordRequest(ctx context.Context, c *content, req request) (*content, error) {
	encoded, _ := json.Marshal(req) // it has only strings
	if c.has(r.beingCreated()) && c.Annotations[annotationRequest] == string(encoded) {
		return c, nil
	}
	return r.patch(ctx, c, fields{"annotations": fields{r.beingCreated(): "yes", annotationRequest: string(encoded)}}, nil)
}

func (r *reconciler) clearRequest(ctx context.Context, c *content) (err error) {
	if c.has(r.beingCreated()) || c.has(annotationRequest) {
		_, err = r.patch(ctx, c, fields{"annotations": fields{r.beingCreated(): nil, annotationRequest: nil}}, nil)
	}
	return err
}
