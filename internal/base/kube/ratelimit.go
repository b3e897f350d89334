package kube

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	flowcontrolv1 "k8s.io/api/flowcontrol/v1"
	"k8s.io/client-go/rest"
	"k8s.io/klog/v2"
)

const (
	probeTimeout    = 10 * time.Second
	probeInterval   = time.Second
	waitLogInterval = 10 * time.Second
	// refusalGrace is how long refusals are retried: a starting API server refuses every request
	// until it has loaded the RBAC roles.
	refusalGrace = 15 * time.Second
)

// errRefused means that the API server responded with an error status.
var errRefused = errors.New("request refused")

// setRateLimit applies cfg's rate limit to base. If cfg has none, the limit depends on whether the
// server has API Priority and Fairness, which shows in a header of every response.
func setRateLimit(ctx context.Context, cfg Config, base *rest.Config) error {
	if cfg.QPS != 0 || cfg.Burst != 0 {
		base.QPS, base.Burst = cfg.QPS, cfg.Burst
		return nil
	}
	header, err := waitForServer(ctx, base)
	if err != nil {
		return fmt.Errorf("reaching the API server at %s: %w; check the network and the credentials", base.Host, err)
	}
	base.QPS, base.Burst = fallbackQPS, fallbackBurst
	if header.Get(flowcontrolv1.ResponseHeaderMatchedFlowSchemaUID) != "" {
		base.QPS, base.Burst = -1, 0
	}
	return nil
}

// waitForServer polls the API server, which may be starting too, and returns its response header. It
// fails only on a lasting refusal or when ctx ends.
func waitForServer(ctx context.Context, base *rest.Config) (http.Header, error) {
	client, err := rest.HTTPClientFor(base)
	if err != nil {
		return nil, err
	}
	var refusedSince, nextLog time.Time
	var lastErr error
	for {
		header, err := probeServer(ctx, client, base)
		now := time.Now()
		switch {
		case err == nil:
			return header, nil
		case ctx.Err() != nil:
			// An interrupted request says nothing about the server.
			return nil, cmp.Or(lastErr, err)
		case !errors.Is(err, errRefused):
			refusedSince = time.Time{}
		case refusedSince.IsZero():
			refusedSince = now
		case now.Sub(refusedSince) >= refusalGrace:
			return nil, err
		}
		lastErr = err
		if !now.Before(nextLog) {
			klog.FromContext(ctx).Info("Waiting for the API server: check the network and the credentials", "server", base.Host, "reason", err.Error())
			nextLog = now.Add(waitLogInterval)
		}
		select {
		case <-ctx.Done():
			return nil, err
		case <-time.After(probeInterval):
		}
	}
}

// probeServer gets /version, which every authenticated client may read.
func probeServer(ctx context.Context, client *http.Client, cfg *rest.Config) (http.Header, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	url, _, err := rest.DefaultServerUrlFor(cfg)
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url.JoinPath("version").String(), http.NoBody)
	if err != nil {
		return nil, err
	}
	res, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = res.Body.Close() }()
	if res.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%w: %s", errRefused, res.Status)
	}
	return res.Header, nil
}
