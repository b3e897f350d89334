package snapshotter

import (
	"context"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/csi/controlloop"
)

// A snapshot that is not ready is polled after a tenth of its age, within these bounds.
const minPoll, maxPoll = time.Second, 30 * time.Second

// poll asks the driver about a snapshot that is pre-provisioned, or a member of a group.
func (r *reconciler) poll(ctx context.Context, c *content) error {
	secrets, err := r.pollSecrets(ctx, c)
	if err != nil {
		return r.fail(ctx, c, err)
	}
	call, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	defer cancel()
	s, err := r.kind.get(call, c, secrets)
	if err != nil {
		return r.fail(ctx, c, err)
	}
	return r.commit(ctx, c, s)
}

// commit writes what is new in a reply to the status, and only then removes the request.
func (r *reconciler) commit(ctx context.Context, c *content, s snapshot) (err error) {
	// If the write fails, the next reconcile repeats it from the kept reply, and does not call the driver again.
	p := r.records.Of(c.Name, c.UID)
	if !c.recorded {
		p.reply = &s
		r.changed(c)
	}
	if c.outdatedBy(s) {
		c, err = r.recordSnapshot(ctx, c, s)
		if err != nil {
			return err
		}
	}
	p.reply = nil

	// deleteSnapshot still has to know of a former leader's call.
	if c.ready && !p.inherited {
		r.records.Forget(c.Name)
	}

	if c.createsSnapshot() {
		if err := r.clearRequest(ctx, c); err != nil {
			return err
		}
	}

	if c.ready {
		return nil
	}
	return controlloop.After(min(max(time.Since(c.CreationTimestamp.Time)/10, minPoll), maxPoll), nil)
}

// outdatedBy reports whether the status lacks a part of a reply. A driver may name the size and the members late.
func (c *content) outdatedBy(s snapshot) bool {
	newSize := c.size == 0 && s.size > 0
	newMembers := len(c.members) == 0 && len(s.members) > 0
	return s.ready || !c.recorded || c.failure != "" || newSize || newMembers
}

func (r *reconciler) changed(c *content) {
	for _, handle := range c.volumes {
		r.cfg.Changed(handle)
	}
}
