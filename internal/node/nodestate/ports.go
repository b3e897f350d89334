package nodestate

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/standin"
)

// A kubelet logs each connection that ends without a request, so ports are probed only when there is a cause.
const (
	// portInterval is the pause between two rounds, and portTimeout bounds one connection.
	portInterval = 500 * time.Millisecond
	portTimeout  = time.Second
	// witnessInterval is how often the other nodes are probed while a failure is recent.
	witnessInterval = 5 * time.Second
	// After recentFor, a failure is probed only at idleInterval.
	recentFor    = 2 * time.Minute
	idleInterval = 30 * time.Second
	// maxWitnesses bounds the sample of the other nodes, and maxDials the connections at one time.
	maxWitnesses = 64
	maxDials     = 256
)

// port is what the probes of one kubelet's port have shown.
type port struct {
	// probedAt is when the last probe began. missedSince is when the first of those began that got no answer, or zero.
	probedAt, missedSince time.Time
}

func (p port) answers() bool { return !p.probedAt.IsZero() && p.missedSince.IsZero() }

// ProbePorts connects to the ports of kubelets until ctx ends, and calls changed after each round.
func (l *Leases) ProbePorts(ctx context.Context, changed func()) {
	ticker := l.cfg.Clock.NewTicker(portInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C():
		}
		began := l.cfg.Clock.Now()
		if due := l.findDuePorts(began); len(due) > 0 {
			l.recordProbes(began, due, l.probe(ctx, due))
			changed()
		}
	}
}

// findDuePorts returns the nodes to probe: those that are late, new, or have missed a probe, and some others to
// compare them with.
func (l *Leases) findDuePorts(now time.Time) (due []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var others time.Duration
	for name, seen := range l.seen {
		p, interval := l.ports[name], idleInterval
		switch late := seen.isLate(now); {
		case !late && p.answers(), late && l.isKnownOff(name):
			continue
		case !late && p.missedSince.After(seen.at):
			interval = 0
		case !late:
			// A node that missed a probe just before a renewal must not count as filtered for long.
			interval = min(interval, p.probedAt.Sub(p.missedSince))
		case late && seen.answered && p.answers():
			interval = seen.whileRecent(witnessInterval, now)
		case late:
			interval = seen.whileRecent(0, now)
			others = min(cmp.Or(others, idleInterval), seen.whileRecent(witnessInterval, now))
		}
		if now.Sub(p.probedAt) >= interval {
			due = append(due, name)
		}
	}
	if others == 0 {
		return due
	}
	sample, _ := l.witnesses(now)
	for _, name := range sample {
		if p := l.ports[name]; p.answers() && now.Sub(p.probedAt) >= others {
			due = append(due, name)
		}
	}
	return due
}

// whileRecent returns an interval while the Lease has been late for a short time, and idleInterval after that.
func (s sighting) whileRecent(interval time.Duration, now time.Time) time.Duration {
	if now.Sub(s.at) < recentFor {
		return interval
	}
	return idleInterval
}

// witnesses returns an even sample of the nodes that are seen to renew their Leases in time, and how many do.
func (l *Leases) witnesses(now time.Time) (sample []string, renewing int) {
	if l.sorted == nil {
		l.sorted = slices.Sorted(maps.Keys(l.seen))
	}
	names := slices.DeleteFunc(slices.Clone(l.sorted), func(name string) bool {
		seen := l.seen[name]
		return !seen.renewed || seen.isLate(now)
	})
	size := min(len(names), maxWitnesses)
	for i := range size {
		sample = append(sample, names[i*len(names)/size])
	}
	return sample, len(names)
}

func (l *Leases) probe(ctx context.Context, names []string) (answers []bool) {
	answers = make([]bool, len(names))
	var group errgroup.Group
	group.SetLimit(maxDials)
	for i, name := range names {
		group.Go(func() error {
			address := kubeletAddress(l.node(name))
			answers[i] = address.IsValid() && connects(ctx, address)
			return nil
		})
	}
	_ = group.Wait() // none fails
	return answers
}

func (l *Leases) recordProbes(began time.Time, names []string, answers []bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, name := range names {
		seen, known := l.seen[name]
		switch {
		case !known:
		case answers[i]:
			seen.answered = seen.isLate(began)
			l.seen[name], l.ports[name] = seen, port{probedAt: began}
		default:
			l.ports[name] = port{probedAt: began, missedSince: cmp.Or(l.ports[name].missedSince, began)}
		}
	}
}

// kubeletAddress is invalid if the Node names none. It needs no DNS, which may have failed with the node.
func kubeletAddress(node *v1.Node) netip.AddrPort {
	if node == nil || node.Status.DaemonEndpoints.KubeletEndpoint.Port == 0 {
		return netip.AddrPort{}
	}
	for _, kind := range []v1.NodeAddressType{v1.NodeInternalIP, v1.NodeExternalIP} {
		for _, address := range node.Status.Addresses {
			if ip, err := netip.ParseAddr(address.Address); err == nil && address.Type == kind {
				return netip.AddrPortFrom(ip, uint16(node.Status.DaemonEndpoints.KubeletEndpoint.Port))
			}
		}
	}
	return netip.AddrPort{}
}

// connects reports whether a machine accepts or refuses a connection. Either shows that its kernel runs, except
// that on a loopback address it is our own kernel that refuses.
func connects(ctx context.Context, address netip.AddrPort) bool {
	ctx, cancel := context.WithTimeout(ctx, portTimeout)
	defer cancel()
	dial := standin.FromContext(ctx).DialKubelet
	if dial == nil {
		dial = dialTCP
	}
	err := dial(ctx, address)
	refused := errors.Is(err, syscall.ECONNREFUSED) && !address.Addr().IsLoopback()
	return err == nil || refused
}

func dialTCP(ctx context.Context, address netip.AddrPort) error {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address.String())
	if err == nil {
		_ = conn.Close() // nothing was sent
	}
	return err
}
