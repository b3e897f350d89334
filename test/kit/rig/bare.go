package rig

import (
	"context"
	"errors"
	"fmt"
	"io"
)

// SharedDir is where each real node has Rig.StateDir.
const SharedDir = nodeStateDir

// StartBare starts a control plane and real nodes, without a driver or ha-sidecar. The arguments are as in Config.
func StartBare(ctx context.Context, dir string, nodes int, images ...string) (*Rig, error) {
	r := &Rig{cfg: Config{Dir: dir, Nodes: nodes, Images: images, Real: true, Installed: true, Log: io.Discard}}
	for _, step := range []step{{"the control plane", r.startCluster}, {"the storage", r.openStorage}, {"the nodes", r.startNodes}} {
		if err := step.do(ctx); err != nil {
			return nil, errors.Join(fmt.Errorf("starting %s: %w", step.what, err), r.Stop())
		}
	}
	return r, nil
}
