package nodestate

import (
	"context"
	"sync"
	"time"

	"k8s.io/klog/v2"
)

// ProbeInterval is how often the API server is probed.
const ProbeInterval = 5 * time.Second

// availability tracks how long the API server has been up without interruption, which is how long nodes
// have been able to renew their Leases.
type availability struct {
	mu sync.Mutex
	// since is when the current run of successful probes began, or zero during an outage.
	since time.Time
	// last is when the latest probe began.
	last time.Time
}

func (a *availability) record(began time.Time, answered bool) {
	a.mu.Lock()
	defer a.mu.Unlock()

	switch {
	case !answered:
		a.since = time.Time{}
	case a.since.IsZero() || began.Sub(a.last) > 2*ProbeInterval: // this process may have been stopped
		a.since = began
	}
	a.last = began
}

func (a *availability) availableFor(now time.Time) time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()

	if a.since.IsZero() || now.Sub(a.last) > 2*ProbeInterval {
		return 0
	}
	return now.Sub(a.since)
}

// APIAvailableFor returns how long the API server has answered the probe without interruption.
func (l *Leases) APIAvailableFor() time.Duration { return l.server.availableFor(l.cfg.Clock.Now()) }

// couldRenewFor returns how long the kubelets are known to have been able to renew their Leases. The probe only reads,
// and what has ended the last leader may have been an outage of writes. So the time as a standby does not count.
func (l *Leases) couldRenewFor(now time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return min(l.server.availableFor(now), now.Sub(l.standby.endedAt))
}

// probeAPIServer reads a Lease periodically until ctx ends. NotFound is a success, since it also comes from etcd.
func (l *Leases) probeAPIServer(ctx context.Context, lease string) {
	ticker := l.cfg.Clock.NewTicker(ProbeInterval)
	defer ticker.Stop()
	for {
		began := l.cfg.Clock.Now()
		bounded, cancel := context.WithTimeout(ctx, ProbeInterval)
		_, err := ReadRenewTime(bounded, l.cfg.Client, lease)
		cancel()
		l.server.record(began, err == nil)

		if err != nil && ctx.Err() == nil {
			klog.FromContext(ctx).V(1).Info("No node counts as failed for now, since the API server is not available", "reason", err.Error())
		}

		select {
		case <-ctx.Done():
			return
		case <-ticker.C():
		}
	}
}
