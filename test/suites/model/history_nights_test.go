package model

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

// This file has histories with one event, which no user attends to until the pager fires.

const (
	// watchedFor outlasts a page for a long outage. A pod that is still down after neverEndsAfter needs a person.
	watchedFor     = 12 * time.Minute
	neverEndsAfter = 20 * time.Minute
	// The first node that fails runs a StatefulSet and a Deployment, each with one pod.
	nightSet        = "db-own"
	nightPod        = nightSet + "-0"
	nightDeployment = "db-web"
)

// night is a history with one event, and a user on call. Only the scenario's goroutine uses its fields.
type night struct {
	*day
	totals map[string]int
	// These name what was drawn.
	fence, event, obstacle, quirk string
	victim, other                 *machine
	// These are details of some events, obstacles and quirks.
	quirkyWorkload  string
	changeAfter     time.Duration
	failingDevice   deviceFunc
	shutdownReports lastReport
	startsNewPod    bool
	// lastsAtLeast saves time: after it, a history ends once all pods run and status lists none of them.
	lastsAtLeast time.Duration
	// changedAt is when the user of quirkyWorkload last changed it. The world's lock guards it.
	changedAt time.Time

	judge *pagerJudge
}

// nightSeed is what a night is drawn from.
type nightSeed struct {
	number uint64
	// quiet takes the event from quietEvents. Such a night has a stream of its own, so it changes no other night.
	quiet bool
}

func (s nightSeed) String() string {
	if s.quiet {
		return fmt.Sprint(s.number, "/quiet")
	}
	return fmt.Sprint(s.number)
}

func nightSeeds(numbers ...uint64) (seeds []nightSeed) {
	for _, number := range numbers {
		seeds = append(seeds, nightSeed{number: number})
	}
	return seeds
}

// TestOnCall leaves each history unattended, judges the pager, and then follows status. It plays a history that has
// paged again, and follows status at the first page. Each third seed also has a night with one of quietEvents.
func TestOnCall(t *testing.T) {
	var seeds []nightSeed
	for number := *firstSeed; number < *firstSeed+*histories; number++ {
		seeds = append(seeds, nightSeed{number: number})
		if number%3 == 0 {
			seeds = append(seeds, nightSeed{number: number, quiet: true})
		}
	}
	logTotals(t, playNights(t, asDrawn, seeds))
}

// These seeds page, and have two hung members of etcd, a failing detach and a disruption budget.
func TestAdviceEndsOutagesThatPage(t *testing.T) {
	if totals := playNights(t, withoutMonitor, nightSeeds(23, 49, 111)); totals["endedByTheCommand"] == 0 || totals["endedByTheRepair"] == 0 {
		t.Errorf("these seeds no longer try both a command and a repair: %v", totals)
	}
}

// These have a drained node beside a hiccup, a pod that waits for the trial of others, the limit on holds, a pod that
// fits only its held node, a new mount beside a stale one, a reboot that is not confirmed, and a lower ordinal.
func TestOutageBehindAnotherWaitPagesInTime(t *testing.T) {
	playNights(t, withoutMonitor, nightSeeds(98, 164, 185, 285, 20135, 20319, 20895))
}

// These have a hung attacher behind an open breaker, a successor that is hit again before its first report, a fence
// that lands after its node has come back, a scale-up during a move, a restart behind a hung attacher, a successor on a
// dead node, a scale-up during maintenance, a power-off that cannot help a pod, and a pod that ends with its owning pod.
func TestAdviceHoldsWhereFaultsOverlap(t *testing.T) {
	playNights(t, asDrawn, nightSeeds(44, 16, 747, 1083, 1226, 970003, 970024, 970053, 970243))
}

func TestAdviceEndsTheWaitForAMajorityThatStillRuns(t *testing.T) {
	playNights(t, asDrawn, nightSeeds(1200914))
}

// In these, a successor lands on a second failed node while its volume is still attached to the first.
func TestLateDetachPagesAfterTheSuccessorHasFailedToo(t *testing.T) {
	playNights(t, asDrawn, nightSeeds(1200150, 1200255, 1200619))
}

// These have a hung runtime, two Deployments on one claim, three dead arrays whose trials cannot mount, and a second
// writer that a reboot ends.
func TestQuietOutagesPageInTime(t *testing.T) {
	seeds := nightSeeds(15, 39, 24, 1053, 970167, 970872)
	for i := range seeds {
		seeds[i].quiet = true
	}

	playNights(t, asDrawn, seeds)
}

func asDrawn(*setup) {}

// withoutMonitor is for seeds that were chosen for what happens when the kubelets report the health of volumes.
func withoutMonitor(s *setup) { s.nodeMonitor = false }

func playNights(t *testing.T, adjust func(*setup), seeds []nightSeed) map[string]int {
	t.Helper()
	totals := map[string]int{}
	for _, seed := range seeds {
		t.Run(seed.String(), func(t *testing.T) {
			var paged bool
			totals["nights"]++
			playNight(t, seed, adjust, totals, func(n *night) {
				n.leaveUnattended()
				if paged = n.judge.hasPaged; paged {
					totals["nightsWithAPage"]++
					n.followStatus()
				}
			})
			if paged && !t.Failed() {
				playNight(t, seed, adjust, totals, func(n *night) {
					n.watch(neverEndsAfter, func() bool { return n.judge.hasPaged })
					n.followStatus()
				})
			}
		})
	}
	return totals
}

func playNight(t *testing.T, seed nightSeed, adjust func(*setup), totals map[string]int, attend func(*night)) {
	t.Helper()
	h := newHistory(seed.number, 9)
	if seed.quiet {
		h = h.about("quiet event")
	}

	n := &night{day: &day{history: h}, totals: totals}
	s := n.drawSetup()
	adjust(&s)

	begin := n.strike
	switch {
	case seed.quiet:
		n.drawQuietFailure()
	case n.oneIn(6):
		begin = n.drawOrdinaryEvent(s)
	default:
		n.drawFailure()
	}
	n.lastsAtLeast = oneOf(h, watchedFor, rescuedWithin, rescuedWithin, rescuedWithin)

	play(t, s, func(w *world) {
		if !n.noPower {
			w.testPower(w.lastMachine().name, true)
		}
		w.spreadRenewals()
		w.await("all pods run", time.Minute, w.allRun)

		n.judge = newPagerJudge(w)
		w.afterStep = n.observe
		begin()
		attend(n)
	})
}

func (n *night) drawSetup() (s setup) {
	fences := n.drawFences()
	fences["none"] = setup{noPower: true}
	n.fence = oneOf(n.history, "detach", "detach", "power", "power", "both", "both", "sidecar", "none")
	s, c := fences[n.fence], n.drawCluster(3)
	c.nodes = min(c.nodes, oneOf(n.history, 5, 6, 10))
	s.idle, s.roles, n.gracefulShutdown = false, oneOf(n.history, nil, nil, stacked), n.oneIn(2)
	order := n.random.Perm(min(4, c.nodes-1))
	s.prepare = func(w *world) {
		n.world, n.victim, n.other = w, w.machines[order[0]], w.machines[order[1]]
		w.addReplicas(nightSet, n.victim.name)
		w.addDiskUser(nightDeployment, n.victim.name)
		if n.event == secondWriterEvent {
			w.addFileUser(nightShareUser, n.victim.name)
		}
	}
	return c.apply(s)
}

// drawFailure draws an event, an obstacle and a quirk, and then the details that these need.
func (n *night) drawFailure() {
	h := n.history
	n.event, _ = pick(h, nightEvents)
	if obstacle, _ := pick(h, nightObstacles); !h.oneIn(3) {
		n.obstacle = obstacle
	}
	if quirk, _ := pick(h, nightQuirks); !h.oneIn(3) {
		n.quirk = quirk
	}

	switch n.quirk {
	case "a pod that is never Ready", "a crash loop":
		n.quirkyWorkload = oneOf(h, nightPod, nightDeployment)
	case "a scale to zero", "a scale to zero and back", "a deletion", "a rollout":
		n.quirkyWorkload = oneOf(h, nightPod, nightDeployment)
		n.changeAfter = h.seconds(5, 70)
	}
	if n.obstacle == "a failing device" {
		n.failingDevice = oneOf(h, hangs, refuses)
	}
	if n.event == "a graceful shutdown" {
		n.shutdownReports = oneOf(h, reportsShutdown, reportsPods, reportsUnmounts)
	}
}

// drawQuietFailure draws one of quietEvents, and for a third of the nights an obstacle.
func (n *night) drawQuietFailure() {
	h := n.history
	n.event, _ = pick(h, quietEvents)
	if h.oneIn(3) {
		n.obstacle, _ = pick(h, nightObstacles)
	}

	n.quirkyWorkload = oneOf(h, nightPod, nightDeployment)
	n.startsNewPod = h.oneIn(3)
	n.changeAfter = h.seconds(20, 70)
	n.failingDevice = oneOf(h, hangs, refuses)
}

func (n *night) strike() {
	if n.quirk != "" {
		n.do(func() { nightQuirks[n.quirk](n) })
	}
	n.run(quirkLead)
	if n.quirk == "a crash loop" {
		n.run(rescuedWithin) // A pod that was Ready just before a failure may have crashed because of it.
	}

	if n.obstacle != "" {
		n.do(func() { nightObstacles[n.obstacle](n) })
	}
	n.run(2 * time.Second)

	n.logf("FAULT %s", n.describe())
	for _, events := range []map[string]func(*night){nightEvents, quietEvents, restlessEvents} {
		if event, found := events[n.event]; found {
			n.do(func() { event(n) })
		}
	}
}

// drawOrdinaryEvent returns a function that scrapes while a tool lets the time pass. No tool removes a member of etcd.
func (n *night) drawOrdinaryEvent(s setup) (begin func()) {
	n.event, _ = pick(n.history, nodeEvents)
	if s.roles != nil {
		n.event = oneOf(n.history, "reboots by kured", "an upgrade of Talos", "a restart of the API server")
	}

	event := nodeEvents[n.event](eventDraw{history: n.about("event")})
	if n.event == "expired certificates" { // Only a person ends that.
		n.event, event = "nothing", func(*day) {}
	}

	return func() {
		n.totals["ordinaryNights"]++
		n.logf("EVENT %s", n.describe())
		event(n.day)
	}
}

func (n *night) describe() string {
	return fmt.Sprintf("%s of %s (and %s), %q, %q, fence %s %s, %d nodes, etcd on %v",
		n.event, n.victim.name, n.other.name, n.obstacle, n.quirk, n.fence, n.storageFence, n.setup.nodes, n.roles[etcd])
}

func (n *night) fail(format string, args ...any) {
	n.t.Helper()
	n.t.Fatalf("%s [after %s]", fmt.Sprintf(format, args...), n.describe())
}

// observe lets the judge see a second, and ends the history at the pager's first mistake.
func (n *night) observe() {
	before := n.pager.current
	scraped := n.judge.observe()
	if n.judge.fault != "" {
		n.fail("%s; status shows %s", n.judge.fault, describeOutages(n.listedOutages()...))
	}

	if scraped && !slices.Equal(before, n.pager.current) {
		n.logf("status shows %s", describeOutages(n.listedOutages()...))
	}
}

// watch lets time pass, and reports whether done came true within it.
func (n *night) watch(within time.Duration, done func() bool) bool {
	for range seconds(within) {
		if n.run(time.Second); done() {
			return true
		}
	}
	return false
}

func (n *night) allAreUp() bool { return len(n.judge.down()) == 0 }

// leaveUnattended watches the pods for long enough to know which of them need a person.
func (n *night) leaveUnattended() {
	n.run(n.lastsAtLeast)
	n.watch(neverEndsAfter-n.lastsAtLeast, func() bool {
		return n.allAreUp() && len(n.pager.current) == 0 && len(n.listedOutages()) == 0
	})

	n.judge.addOutagesTo(n.totals, "")
}
