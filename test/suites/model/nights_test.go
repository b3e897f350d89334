package model

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// This file checks that a critical alert fires if and only if an outage needs a person, or has lasted 10 minutes.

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
	// mayEndEarly saves time: most histories end once all pods run and status lists none of them.
	mayEndEarly bool
	// changed is the workload that its user changes during the move, or "".
	changed string
	// pageDueAfter is when an outage that needs a person must have paged.
	pageDueAfter time.Duration

	// second counts from the event, and record has what the pods and the pager did in each one.
	second int
	record uptime
	// shown has what status showed at some seconds, for the messages of the test.
	shown map[int]string
}

// TestOnCall leaves each history unattended, judges the pager, and then follows status. It plays a history that has
// paged again, and follows status at the first page.
func TestOnCall(t *testing.T) {
	var seeds []uint64
	for i := range *histories {
		seeds = append(seeds, *firstSeed+i)
	}
	logTotals(t, playNights(t, asDrawn, seeds...))
}

// None of the first seeds pages. These have two hung members of etcd, a failing detach and a disruption budget.
func TestAdviceEndsOutagesThatPage(t *testing.T) {
	if totals := playNights(t, withoutMonitor, 23, 49, 111); totals["endedByTheCommand"] == 0 || totals["endedByTheRepair"] == 0 {
		t.Errorf("these seeds no longer try both a command and a repair: %v", totals)
	}
}

// These have a drained node beside a hiccup, a pod that waits for the trial of others, the limit on holds, a pod that
// fits only its held node, a new mount beside a stale one, a reboot that is not confirmed, and a lower ordinal.
func TestOutageBehindAnotherWaitIsJudgedByItsEnd(t *testing.T) {
	playNights(t, withoutMonitor, 98, 164, 185, 285, 20135, 20319, 20895)
}

func asDrawn(*setup) {}

// withoutMonitor is for seeds that were chosen for what happens when the kubelets report the health of volumes.
func withoutMonitor(s *setup) { s.nodeMonitor = false }

func playNights(t *testing.T, adjust func(*setup), seeds ...uint64) map[string]int {
	t.Helper()
	totals := map[string]int{}
	for _, seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			var paged bool
			totals["nights"]++
			playNight(t, seed, adjust, totals, func(n *night) {
				n.leaveUnattended()
				if paged = len(n.record.pagedAt) > 0; paged {
					totals["nightsWithAPage"]++
					n.followStatus()
				}
			})
			if paged {
				playNight(t, seed, adjust, totals, func(n *night) {
					n.watch(watchedFor, func() bool { return len(n.record.pagedAt) > 0 })
					n.followStatus()
				})
			}
		})
	}
	return totals
}

func playNight(t *testing.T, seed uint64, adjust func(*setup), totals map[string]int, attend func(*night)) {
	t.Helper()
	n := &night{
		day: &day{history: newHistory(seed, 9)}, totals: totals, pageDueAfter: pagesWithin,
		record: uptime{runs: map[string][]bool{}, uids: map[string][]types.UID{}}, shown: map[int]string{},
	}
	s := n.drawSetup()
	adjust(&s)

	var begin func()
	if n.oneIn(6) {
		begin = n.drawOrdinaryEvent(s)
	} else {
		n.drawFailure()
		begin = n.strike
	}
	n.mayEndEarly = !n.oneIn(4)

	play(t, s, func(w *world) {
		if !n.noPower {
			w.testPower(w.lastMachine().name, true)
		}
		w.spreadRenewals()
		w.await("all pods run", time.Minute, w.allRun)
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
	n.do(func() { nightEvents[n.event](n) })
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
		n.afterStep = n.observe
		event(n.day)
	}
}

// nightEvents last until a person repairs them, unless they say otherwise.
var nightEvents = map[string]func(*night){
	"a hang":               func(n *night) { hangKubelet(n.victim) },
	"a partition":          func(n *night) { isolate(n.victim) },
	"a kubelet that exits": func(n *night) { stopKubelet(n.victim) },
	"a pulled cord":        func(n *night) { n.unplug(n.victim) },
	"a shutdown":           func(n *night) { n.shutDown(n.victim) },
	"a graceful shutdown": func(n *night) {
		n.shutDownGracefully(n.victim, n.shutdownReports)
		n.pageDueAfter = longOutagePagesWithin // It cannot be told from a reboot until the time for a boot is over.
	},
	"a crash and a quick boot": func(n *night) { n.reboot(n.victim) },
	"a lost path":              func(n *night) { n.victim.broken.Insert(nightPod) },
	"a node without storage":   func(n *night) { n.victim.losePaths(); n.victim.storageLost = true },
	"lost paths on two nodes":  func(n *night) { n.victim.losePaths(); n.other.losePaths() },
	"a restart of the NAS":     func(n *night) { n.restartNAS() },
	"two hangs":                func(n *night) { hangKubelet(n.victim); hangKubelet(n.other) },
	"a hang and a shutdown":    func(n *night) { hangKubelet(n.victim); n.shutDown(n.other) },
}

// nightObstacles take no pod down, but may keep one from moving.
var nightObstacles = map[string]func(*night){
	"a disruption budget": func(n *night) { n.addBudget(nightPod) },
	"a hung attacher":     func(n *night) { n.attacher.down = n.detachFence },
	"a failing detach":    func(n *night) { n.attacher.fails = n.detachFence },
	"a failing device":    func(n *night) { n.devices[n.victim.name] = n.failingDevice },
	"a pause":             func(n *night) { n.annotate(n.victim.name, volume.AnnotationPaused, "true") },
	"no other node":       func(n *night) { n.confineToZone(n.victim) },
	"a cordon": func(n *night) {
		n.editNode(n.victim.name, cordon)
		n.pageDueAfter = longOutagePagesWithin // The wait for the end of a maintenance does not page.
	},
}

// quirkLead is how long before the event a workload gets its quirk.
const quirkLead = 40 * time.Second

// nightQuirks are what a workload or its user does, whatever becomes of its node.
var nightQuirks = map[string]func(*night){
	"a pod that is never Ready": func(n *night) { n.giveOwnFault(n.quirkyWorkload, failsReadiness) },
	"a crash loop":              func(n *night) { n.giveOwnFault(n.quirkyWorkload, crashLoops) },
	"a pod that owns a pod":     func(n *night) { n.addOwnedWorkload("db-disk", nightPod) },
	"a scale to zero":           func(n *night) { n.duringMove(func(name string) { n.scaleWorkload(name, 0) }) },
	"a deletion":                func(n *night) { n.duringMove(n.deleteWorkload) },
	"a rollout":                 func(n *night) { n.duringMove(n.rollOut) },
	"a scale to zero and back": func(n *night) {
		n.duringMove(func(name string) {
			n.scaleWorkload(name, 0)
			n.later(20*time.Second, func() { n.do(func() { n.scaleWorkload(name, 1) }) })
		})
	},
	"a new pod without its Secret": func(n *night) {
		n.addReplicas("db-typo", n.lastMachine().name)
		n.giveOwnFault("db-typo-0", lacksSecret)
	},
}

func (n *night) duringMove(change func(workload string)) {
	name := n.quirkyWorkload
	n.changed = name
	n.later(quirkLead+n.changeAfter+time.Second/2, func() { n.do(func() { change(name) }) })
}

func (n *night) describe() string {
	return fmt.Sprintf("%s of %s (and %s), %q, %q, fence %s %s, %d nodes, etcd on %v",
		n.event, n.victim.name, n.other.name, n.obstacle, n.quirk, n.fence, n.storageFence, n.setup.nodes, n.roles[etcd])
}

func (n *night) fail(format string, args ...any) {
	n.t.Helper()
	n.t.Fatalf("%s [second %d after %s]", fmt.Sprintf(format, args...), n.second, n.describe())
}

// observe records a second. A workload that should not run is never down.
func (n *night) observe() {
	n.do(func() {
		for _, pod := range n.allWorkloads() {
			n.record.runs[pod.Name] = append(n.record.runs[pod.Name], !n.shouldRun(pod.Name) || n.runsWell(pod.Name))
			n.record.uids[pod.Name] = append(n.record.uids[pod.Name], "")
		}
	})
	if n.second%seconds(scrapeEvery) == 0 {
		before := n.pager.current
		n.record.scrape(n.world, n.second)
		if !slices.Equal(before, n.pager.current) || n.second == seconds(pagesWithin) {
			n.shown[n.second] = fmt.Sprint(n.pager.current, describeOutages(n.outages()...))
			n.logf("status shows %s", n.shown[n.second])
		}
	}
	n.second++
}

// watch lets time pass, and reports whether done came true within it.
func (n *night) watch(within time.Duration, done func() bool) bool {
	n.afterStep = n.observe
	for range seconds(within) {
		if n.run(time.Second); done() {
			return true
		}
	}
	return false
}

func (n *night) isUp(workload string) bool { return n.record.runs[workload][n.second-1] }

// down returns the workloads that were down in the last second.
func (n *night) down() (names []string) {
	for name := range n.record.runs {
		if !n.isUp(name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// outages returns the pods that status lists as down, in its order.
func (n *night) outages() []status.Outage {
	var running []*replica
	n.do(func() {
		running = slices.DeleteFunc([]*replica{n.leader, n.besideDriver}, func(r *replica) bool { return r == nil || r.dead || n.apiDown })
	})
	reports := make([]status.Report, len(running))
	for i, r := range running {
		check(json.Unmarshal(must(r.get(status.Path)), &reports[i]))
	}
	s, _ := statuscmd.Summarize(reports)
	return s.Down
}

func describeOutages(outages ...status.Outage) string {
	var b strings.Builder
	for _, o := range outages {
		fmt.Fprintf(&b, "{%s on %s, %s, pages %v: %q, error %q, remedy %q, command %q}", o.Name, o.Node, o.Reason, o.Pages, o.Message, o.LastError, o.Remedy, o.Command)
	}
	return b.String()
}

// shownAt returns the last answer of status that was kept until a second.
func (n *night) shownAt(second int) string {
	for second > 0 && n.shown[second] == "" {
		second--
	}
	return n.shown[second]
}

// wasCuredByReboot reports whether a pod that fits only its failed node ran again because the power fence rebooted
// that machine. Such a pod pages on purpose, since a reboot cures no broken hardware (ADR 57).
func (n *night) wasCuredByReboot(g gap) bool {
	confined := n.obstacle == "no other node" && g.pod == firstPodOf(n.victim.name)
	return confined && g.to < n.second && n.count("off "+n.victim.name) > 0
}

// leaveUnattended watches the pods for long enough to know which of them need a person, and then judges the pager.
func (n *night) leaveUnattended() {
	n.watch(watchedFor, func() bool {
		return n.mayEndEarly && n.second%seconds(rescuedWithin) == 0 && len(n.down()) == 0 && len(n.outages()) == 0
	})
	n.watch(neverEndsAfter-watchedFor, func() bool { return len(n.down()) == 0 })
	gaps := n.record.gaps()
	for _, g := range gaps {
		after, total := longOutagePagesWithin, "outagesThatEndedUnattended"
		if g.to == n.second {
			after, total = min(after, n.record.allowForLimits(g, n.pageDueAfter)), "outagesThatNeededAPerson"
		}
		if n.wasCuredByReboot(g) && len(n.record.pagedAt) > 0 {
			n.totals["pagesForAPodThatARebootCured"]++
		}
		if n.totals[total]++; n.record.missesPage(g, after) {
			n.fail("no page within %v: pod %s is down from second %d to %d, the first page is at %v, and status showed %s",
				after, g.pod, g.from, g.to, n.record.pagedAt[:min(1, len(n.record.pagedAt))], n.shownAt(g.from+seconds(after)))
		}
	}
	for _, at := range n.record.pagedAt {
		explains := func(g gap) bool {
			// The age of an outage counts from the node's last heartbeat, and its end shows with the next one.
			endedByItsUser := g.pod == n.changed && n.obstacle == "a pause"
			deserves := g.to == n.second || endedByItsUser || n.wasCuredByReboot(g) || at >= g.from+seconds(longOutage-renewInterval)
			return deserves && at >= g.from && at <= g.to+seconds(renewInterval)
		}
		if !slices.ContainsFunc(gaps, explains) {
			n.fail("a page without need at second %d: the pods were down in %v, and status showed %s", at, gaps, n.shownAt(at))
		}
	}
}
