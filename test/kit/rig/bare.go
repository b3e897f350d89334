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
	return StartEmpty(ctx, Config{Dir: dir, Nodes: nodes, Images: images, Real: true})
}

// StartEmpty starts only the control plane and the nodes of cfg, so that the caller can install charts of its own.
// A virtual node expects a node plugin at Node.PluginSocket.
func StartEmpty(ctx context.Context, cfg Config) (*Rig, error) {
	cfg.Installed, cfg.Log = true, io.Discard
	// The rig knows nothing about the caller's fences.
	cfg.Untested = true

	r := &Rig{cfg: cfg}
	for _, step := range []step{{"the control plane", r.startCluster}, {"the storage", r.openStorage}, {"the nodes", r.startNodes}} {
		if err := step.do(ctx); err != nil {
			return nil, errors.Join(fmt.Errorf("starting %s: %w", step.what, err), r.Stop())
		}
	}
	return r, nil
}

// PluginSocket returns the socket of Driver's node service. For a pod, it is /var/lib/kubelet/plugins/DRIVER/socket.
func (n *Node) PluginSocket() string { return n.csiSocket(Driver) }
