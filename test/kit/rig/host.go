package rig

import (
	"context"
	"errors"

	"github.com/ha-sidecar/ha-sidecar/test/kit/process"
)

// Host is a virtual machine that runs one real node on a kernel of its own. Package nodehost implements it.
type Host interface {
	// Boot starts "localcluster node boot" with the flags, for the cluster whose directory is dir.
	Boot(ctx context.Context, dir, node string, flags []string) error
	// Control runs another action of "localcluster node", and returns its output.
	Control(ctx context.Context, action, node string, more ...string) (string, error)
	part
}

// part is a machine's node or its array, from the boot until the power is cut.
type part interface {
	// Err is nil unless the part has ended by itself.
	Err() error
	// PowerOff ends the part, and fails unless that has cleaned up.
	PowerOff() error
}

// localPart is a part that is a child of this process.
type localPart struct{ *process.Process }

// startPart is start for a part of a machine.
func (r *Rig) startPart(ctx context.Context, name, program, readyText string, args ...string) (part, error) {
	p, err := r.start(ctx, name, program, readyText, args...)
	if err != nil {
		return nil, err
	}
	return localPart{p}, nil
}

func (p localPart) PowerOff() error {
	if err := p.Stop(readyTimeout); err != nil {
		return err
	}

	if p.ExitCode() != 0 {
		return errors.New(p.Tail())
	}
	return nil
}
