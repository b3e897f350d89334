package node

import (
	"context"
	"errors"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

// hangInterval is how often an operation that hangs checks its gate.
const hangInterval = 20 * time.Millisecond

// behindFence returns fusefs.Config.Fenced for a mount of the volume.
func (s *Server) behindFence(volume state.Volume, generation uint64) func() string {
	switch volume.Parameters[state.FencedMountParameter] {
	case state.Hangs:
		return func() string {
			_ = s.awaitAccess(wait.ContextForChannel(s.closed), volume.ID, generation) // the mount asks the gate again
			return ""
		}
	case state.ReusesLUN:
		return func() string {
			ledger, _ := s.store.Ledger() // without it, the operation fails
			if next := state.NextOnLUN(ledger, volume.ID, s.id); next != "" {
				return s.store.DataDir(next)
			}
			return ""
		}
	}
	return nil
}

// awaitFlush waits while the mount at a staging path hangs, as an unmount does.
func (s *Server) awaitFlush(ctx context.Context, path string) error {
	s.mu.Lock()
	mount := s.staged[path]
	s.mu.Unlock()
	if !mount.hangs {
		return nil
	}
	return s.awaitAccess(ctx, mount.volume, mount.generation)
}

// awaitAccess also ends at an injected path failure, which fails the queued I/O.
func (s *Server) awaitAccess(ctx context.Context, volume string, generation uint64) error {
	opened, err := s.store.Gate(volume, s.id)
	if err != nil {
		return err
	}
	err = wait.PollUntilContextCancel(ctx, hangInterval, true, func(context.Context) (bool, error) {
		return opened.Passable(generation) || opened.Broken(), nil
	})
	return errors.Join(err, opened.Close())
}
