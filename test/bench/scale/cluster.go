package main

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync/atomic"

	"github.com/ha-sidecar/ha-sidecar/test/bench/large"
)

// cluster is a large cluster with the programs that are measured in it.
type cluster struct {
	*large.Cluster
	// cleanups end those programs.
	cleanups []func() error
	// readySince is set by ageNodes.
	readySince atomic.Pointer[[]byte]
}

func startCluster(ctx context.Context, cfg large.Config) (_ *cluster, err error) {
	c := &cluster{}
	cfg.SidecarFlags = ours.flags
	cfg.WrapTransport = func(next http.RoundTripper) http.RoundTripper { return keepOld{next, &c.readySince} }

	c.Cluster, err = large.Start(ctx, cfg)
	return c, err
}

func (c *cluster) stop() (err error) {
	for _, cleanup := range slices.Backward(c.cleanups) {
		err = errors.Join(err, cleanup())
	}
	return errors.Join(err, c.Stop())
}
