//go:build integration && real

package durability

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// A cluster is ordinary once these times have passed. Before, ha-sidecar is more careful than usual.
const (
	// leaderWarmUp is the hold-off of a new leader. The other programs get as long to start their controllers.
	leaderWarmUp = 15 * time.Second
	// standbyWarmUp is how long a standby must have observed the nodes before it trusts its observations.
	standbyWarmUp = 30 * time.Second
	// standbyRecovery replaces it after the Leases of most nodes were overdue, which they are at the age overdueLease.
	standbyRecovery = time.Minute
	overdueLease    = 22 * time.Second
)

// seat names a machine by its distance from the one that will lose power, which is seat 0.
type seat int

// pair has the seats of two replicas.
type pair struct{ leader, standby seat }

// plan is what was drawn for one power cut.
type plan struct {
	// deployed and builtIn are in the order of the elections in threeMachines.
	deployed [2]pair
	builtIn  [2]seat
	// leaseAge is the age of the failing node's Lease at the cut.
	leaseAge time.Duration
	// shifts are the ages of that Lease at which the kubelets of seats 1 and 2 restart. See shiftDestination.
	shifts [2]time.Duration
}

// drawPlans draws each part of n plans independently of the other parts.
func drawPlans(random *rand.Rand, n int, leasePeriod time.Duration) []plan {
	plans := make([]plan, n)
	for i, age := range moments(random, n, leasePeriod) {
		plans[i].leaseAge = age
	}

	for part := range 2 {
		pairs := deal(random, n, []pair{{0, 1}, {0, 2}, {1, 0}, {1, 2}, {2, 0}, {2, 1}})
		seats := deal(random, n, []seat{0, 1, 2})
		shifts := moments(random, n, statusPeriod)
		for i := range plans {
			plans[i].deployed[part] = pairs[i]
			plans[i].builtIn[part] = seats[i]
			plans[i].shifts[part] = shifts[i]
		}
	}
	return plans
}

// deal draws n of the choices in random order. Each comes equally often if n allows that, so that no median is luck.
func deal[T any](random *rand.Rand, n int, choices []T) (drawn []T) {
	for len(drawn) < n {
		for _, i := range random.Perm(len(choices)) {
			drawn = append(drawn, choices[i])
		}
	}

	drawn = drawn[:n]
	random.Shuffle(n, func(i, j int) { drawn[i], drawn[j] = drawn[j], drawn[i] })
	return drawn
}

// arrange puts the leaders and standbys on their seats around the failing node, and waits until everything works.
func (c *threeMachines) arrange(ctx context.Context, p plan, failing string) error {
	first := slices.Index(c.Machines, c.Machine(failing))
	machineAt := func(s seat) *rig.Machine { return c.Machines[(first+int(s))%len(c.Machines)] }

	// The pods come first, because the rest fits into the standby's warm-up, and would delay their start.
	pods, podsCtx := errgroup.WithContext(ctx)
	for i, election := range c.deployed {
		pods.Go(func() error {
			if err := election.PlacePods(podsCtx, machineAt(p.deployed[i].leader).Name, machineAt(p.deployed[i].standby).Name); err != nil {
				return err
			}
			return election.AwaitStarted(podsCtx)
		})
	}
	if err := pods.Wait(); err != nil {
		return err
	}

	others, othersCtx := errgroup.WithContext(ctx)
	for i, election := range c.builtIn {
		others.Go(func() error { return election.MoveTo(othersCtx, machineAt(p.builtIn[i]).Name) })
	}
	for i, shift := range p.shifts {
		others.Go(func() error { return c.restartKubelet(othersCtx, machineAt(seat(i+1)), failing, shift) })
	}
	return others.Wait()
}

// restartKubelet does what shiftDestination does, to one of the two machines that the database can move to.
func (c *threeMachines) restartKubelet(ctx context.Context, m *rig.Machine, failing string, shift time.Duration) error {
	if err := c.awaitLeaseAge(ctx, failing, shift); err != nil {
		return err
	}

	if err := m.KillKubelet(ctx); err != nil {
		return err
	}
	if err := m.StartKubelet(ctx); err != nil {
		return err
	}
	return c.AwaitHeartbeat(ctx, m.Name)
}

// awaitLeaseAge returns when the node's Lease next has the age.
func (c *threeMachines) awaitLeaseAge(ctx context.Context, node string, age time.Duration) error {
	renewed := last(c.Heartbeats(node))
	if time.Since(renewed) > age {
		if err := c.Await(ctx, node+" renews its Lease", func() bool { return last(c.Heartbeats(node)).After(renewed) }); err != nil {
			return err
		}
		renewed = last(c.Heartbeats(node))
	}

	rig.Pause(ctx, time.Until(renewed.Add(age)))
	return context.Cause(ctx)
}

// awaitMoment returns when the cluster is whole and ordinary, and the node's Lease has the age. It returns the node's roles.
func (c *threeMachines) awaitMoment(ctx context.Context, node string, age time.Duration) (roles []string) {
	for {
		c.awaitWhole(ctx)
		rig.Pause(ctx, time.Until(c.ordinaryFrom()))

		// On a busy machine this takes seconds, so doing it last would shift the moment.
		roles = c.findRoles(ctx, node)
		rig.Must(c.t, c.awaitLeaseAge(ctx, node, age))

		// A replica may have restarted meanwhile, or a leader may have changed.
		if c.ordinaryFrom().Before(time.Now()) {
			return roles
		}
	}
}

func (c *threeMachines) awaitWhole(ctx context.Context) {
	rig.Must(c.t, c.AwaitControlPlane(ctx))
	rig.Must(c.t, c.AwaitInstalled(ctx))
	for _, election := range c.deployed {
		rig.Must(c.t, election.AwaitPods(ctx))
	}
}

// ordinaryFrom returns when the leaders and ha-sidecar's standby will have warmed up.
func (c *threeMachines) ordinaryFrom() time.Time {
	var ends []time.Time
	for _, election := range slices.Concat(c.deployed, c.builtIn) {
		ends = append(ends, last(election.Leaderships()).Began.Add(leaderWarmUp))
	}

	started := c.SidecarElection().LastStart()
	ends = append(ends, started.Add(standbyWarmUp))

	var returns []time.Time
	for _, m := range c.Machines {
		if at := c.lastOverdueRenewal(m.Name); at.After(started) {
			returns = append(returns, at)
		}
	}
	if 2*len(returns) > len(c.Machines) {
		ends = append(ends, latest(returns...).Add(standbyRecovery))
	}

	return latest(ends...)
}

// lastOverdueRenewal returns when the node last renewed a Lease that was overdue, or zero.
func (c *threeMachines) lastOverdueRenewal(node string) time.Time {
	heartbeats := c.Heartbeats(node)
	for i := len(heartbeats) - 1; i > 0; i-- {
		if heartbeats[i].Sub(heartbeats[i-1]) >= overdueLease {
			return heartbeats[i]
		}
	}
	return time.Time{}
}

func latest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }

func last[T any](all []T) T { return all[len(all)-1] }
