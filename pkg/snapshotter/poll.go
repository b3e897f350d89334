package snapshotter

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ha-sidecar/ha-sidecar/internal/controlloop"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// A snapshot that is not ready is polled after a tenth of its age, within these bounds.
const minPoll, maxPoll = time.Second, 30 * time.Second

// poll checks whether a snapshot is ready. It writes only a change.
func (r *reconciler) poll(ctx context.Context, c *content) error {
	s, err := r.check(ctx, c)
	if err != nil {
		return err
	}
	// A group cannot be deleted without its members, which a driver may name only later.
	if s.ready || !c.recorded || c.failure != "" || len(c.members) == 0 && len(s.members) > 0 && c.own() {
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
	switch {
	case err == nil:
		return s, nil
	// csi-snapshotter polls these by create, so the driver's credentials need not allow anything else.
	case c.own() && volume.OutcomeOf(err) == volume.OutcomeFinal && status.Code(err) != codes.NotFound:
		return r.checkByCreate(ctx, c)
	}
	return s, r.fail(ctx, c, err)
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
