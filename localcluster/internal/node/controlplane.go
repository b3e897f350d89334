package node

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/ha-sidecar/ha-sidecar/localcluster/internal/cluster"
)

// restartInterval is how often Init starts the programs of the control plane that have ended.
const restartInterval = time.Second

// addControlPlane adds the programs and credentials of the control plane, if the node runs it.
func (r rootFilesystem) addControlPlane(p bootParameters) error {
	if p.ControlPlane == nil {
		return nil
	}

	var errs []error
	for path, program := range p.ControlPlane.Programs {
		errs = append(errs, r.bind(program, path, readOnly))
	}
	for path, content := range p.ControlPlane.Files {
		errs = append(errs, r.write(path, string(content)))
	}
	return errors.Join(errs...)
}

// startControlPlane starts the node's part of the control plane, if it has any, and returns once its API server is
// ready. Clients that started earlier would lose more time to their retries.
func (s *services) startControlPlane(ctx context.Context, c *cluster.ControlPlane) error {
	if c == nil {
		return nil
	}

	s.kept = map[string][]string{}
	s.restarts = time.Tick(restartInterval)
	if err := s.keep(c.Servers); err != nil {
		return err
	}

	for c.CheckReady(ctx) != nil {
		select {
		case <-s.inputEnded:
			return io.EOF
		case <-s.restarts:
		}

		if err := errors.Join(s.reap(), s.startKept()); err != nil {
			return err
		}
	}

	return s.keep(c.Clients)
}

// keep starts commands that are started again whenever they end.
func (s *services) keep(commands [][]string) error {
	for _, command := range commands {
		s.kept[command[0]] = command
	}
	return s.startKept()
}

// startKept starts the programs of the control plane that do not run.
func (s *services) startKept() error {
	running := slices.Collect(maps.Values(s.running))
	for program, command := range s.kept {
		if slices.Contains(running, program) {
			continue
		}
		if _, err := s.start(command...); err != nil {
			return err
		}
	}
	return nil
}
