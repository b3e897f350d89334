package app

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"time"
	"uuid"

	"github.com/spf13/pflag"
	coordinationv1 "k8s.io/api/coordination/v1"
	"k8s.io/apimachinery/pkg/api/validate/content"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/client-go/tools/leaderelection"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/election/coverage"
	"github.com/ha-sidecar/ha-sidecar/internal/election/leader"
)

// elector is a leader.Elector or leader.None.
type elector interface {
	leadership
	Waiting() string
	Blockers() []leader.Blocker
	Run(ctx context.Context, lead leader.Lead) error
}

// whyNotLeader has an answer even if no other process is known to hold a lease, as while the API server is unreachable.
func whyNotLeader(e elector) string {
	return cmp.Or(e.Waiting(), "it has not acquired its leases")
}

// leadership is the part of an elector that controllers use.
type leadership interface {
	IsLeader() bool
	Settled() bool
}

// standInElector leads while a test's isLeader returns true.
type standInElector struct {
	leader.None
	isLeader func() bool
}

// IsLeader implements leadership.
func (e standInElector) IsLeader() bool { return e.isLeader() }

// election forwards to an elector that is set later: the API clients need IsLeader, and the elector
// needs a client. Until then the process does not lead.
type election struct{ current atomic.Pointer[elector] }

func (e *election) set(el elector) { e.current.Store(&el) }

// IsLeader reports whether this process may write now.
func (e *election) IsLeader() bool {
	el := e.current.Load()
	return el != nil && (*el).IsLeader()
}

// Settled reports whether the previous leader has handed over with no call to the driver in flight.
func (e *election) Settled() bool {
	el := e.current.Load()
	return el != nil && (*el).Settled()
}

// Waiting names the lease that this process waits for.
func (e *election) Waiting() string {
	if el := e.current.Load(); el != nil {
		return (*el).Waiting()
	}
	return ""
}

// Blockers returns the leases that replaced sidecars keep.
func (e *election) Blockers() []leader.Blocker {
	if el := e.current.Load(); el != nil {
		return (*el).Blockers()
	}
	return nil
}

// Run runs lead under the election.
func (e *election) Run(ctx context.Context, lead leader.Lead) error {
	return (*e.current.Load()).Run(ctx, lead)
}

// LeaderOptions configure the election.
type LeaderOptions struct {
	Enabled       bool
	Namespace     string
	LeaseDuration time.Duration
	RenewDeadline time.Duration
	RetryPeriod   time.Duration
	Labels        map[string]string
}

func (o *Options) addLeaderFlags(fs *pflag.FlagSet) {
	l := &o.Leader
	fs.BoolVar(&l.Enabled, "leader-election", l.Enabled, "act only while holding the leases")
	fs.StringVar(&l.Namespace, "leader-election-namespace", l.Namespace, "namespace of the leases and the journal; empty: the Pod's")
	fs.DurationVar(&l.LeaseDuration, "leader-election-lease-duration", l.LeaseDuration, "how long a standby waits for an unrenewed lease")
	fs.DurationVar(&l.RenewDeadline, "leader-election-renew-deadline", l.RenewDeadline, "how long the leader acts without a renewal")
	fs.DurationVar(&l.RetryPeriod, "leader-election-retry-period", l.RetryPeriod, "time between attempts to acquire or renew a lease")
	fs.Var(mapFlag{&l.Labels, "=:", "key=value,..."}, "leader-election-labels", "labels of the leases")
}

func (o *Options) validateLeader(errs *flagErrors) {
	if !o.elects() {
		return
	}

	l := o.Leader
	// A Lease stores its duration in whole seconds.
	errs.addIf(l.LeaseDuration.Truncate(time.Second) <= l.RenewDeadline,
		"--leader-election-lease-duration=%v: must be longer, in whole seconds, than --leader-election-renew-deadline=%v", l.LeaseDuration, l.RenewDeadline)
	errs.addIf(float64(l.RenewDeadline) <= leaderelection.JitterFactor*float64(l.RetryPeriod) || l.RetryPeriod <= 0,
		"--leader-election-renew-deadline=%v: must be longer than %.1f times --leader-election-retry-period=%v, which must be positive",
		l.RenewDeadline, leaderelection.JitterFactor, l.RetryPeriod)

	for key, value := range l.Labels {
		errs.addFirst(append(content.IsLabelKey(key), content.IsLabelValue(value)...), "--leader-election-labels: %s=%s is not a valid label", key, value)
	}
	if l.Namespace != "" {
		errs.addFirst(validation.IsDNS1123Label(l.Namespace), "--leader-election-namespace=%s: not a valid namespace", l.Namespace)
	}
}

// elects reports whether a lease is needed to act.
func (o *Options) elects() bool { return o.Leader.Enabled && !o.NodeDeployment.Enabled }

// ownLease is the pattern of the lease that only ha-sidecar uses.
const ownLease = coverage.LeasePrefix + "%s"

// leaseNames lists our own lease first, then those of the replaced sidecars.
func leaseNames(driver string, enabled []string) []string {
	names := []string{leaseName(ownLease, driver)}
	for _, row := range descriptors(enabled) {
		if row.legacyLease != "" {
			names = append(names, leaseName(row.legacyLease, driver))
		}
	}
	return names
}

// leaseName puts the driver's name in place of the pattern's %s. That name may have capitals, but a
// Lease's may not. The upstream sidecars cannot hold a lease for such a driver.
func leaseName(pattern, driver string) string {
	return leader.SanitizeName(strings.Replace(pattern, "%s", strings.ToLower(driver), 1))
}

// prepareElection creates the elector for the given leases. Without an election, the process always leads.
func (p *process) prepareElection(clients *kube.Clients, leases []string) error {
	o := p.opts.Leader
	if !p.opts.elects() {
		p.elect.set(leader.None{})
		return nil
	}

	// The default identity is the host name. On the host's network, that would not show which pod leads.
	var identity string
	if pod := os.Getenv("POD_NAME"); pod != "" {
		identity = pod + "_" + uuid.New().String()
	}

	elector, err := leader.New(leader.Config{
		Identity: identity, Annotate: p.annotateLease,
		Client: clients.Lease, Namespace: p.namespace, Leases: leases, Labels: o.Labels,
		LeaseDuration: o.LeaseDuration, RenewDeadline: o.RenewDeadline, RetryPeriod: o.RetryPeriod,
		SettleAfter: p.opts.attachHoldOff(), Clean: func() bool { return p.debug.built.Load().clean() },
	})
	if err != nil {
		return fmt.Errorf("preparing the election: %w", err)
	}

	p.elect.set(elector)
	return nil
}

// annotateLease writes a sidecar's failover mode and fence on its Lease. Without that, ha-sidecar cluster would leave the
// driver's pods to a sidecar that does not move them. The controllers are built before the election.
func (p *process) annotateLease(lease *coordinationv1.Lease) {
	if p.driver != nil {
		p.debug.built.Load().statement(p.opts).Write(lease)
	}
}

// statement returns the mode and the fence that are in effect, which may be less than the flags ask for.
func (c *controllers) statement(o *Options) coverage.Statement {
	s := coverage.Statement{Mode: coverage.ModeOff, Fence: coverage.NoFence}
	if c.mover != nil {
		s.Mode = o.Failover.Mode
	}
	if len(c.fences) > 0 {
		s.Fence = c.fences[0].kind.name // a sidecar has only one
	}
	return s
}

// lead waits for the leases and runs the controllers under them.
func (p *process) lead(ctx context.Context, tasks []task) error {
	return p.elect.Run(ctx, func(ctx, held context.Context) error {
		return runTasks(ctx, held, p.opts.DrainTimeout, tasks)
	})
}
