package model

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// TestUntidyHistories checks W11 and W12, in one history for each seed.
func TestUntidyHistories(t *testing.T) {
	totals := map[string]int{}
	for seed := *firstSeed; seed < *firstSeed+*histories; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			u := &untidy{history: newHistory(seed, 1), totals: totals, slow: sets.New[string](), downs: map[string]downtime{}}
			s := u.drawSetup()
			plan := u.drawUntidyPlan(s.nodes)

			play(t, s, func(w *world) {
				u.world = w
				u.play(plan)
				totals["histories"]++
				w.do(func() { totals["offs"] += w.count("off") })
			})
		})
	}
	logTotals(t, totals)
}

// logTotals prints the lines that make histories adds up.
func logTotals(t *testing.T, totals map[string]int) {
	t.Helper()
	for _, name := range slices.Sorted(maps.Keys(totals)) {
		t.Logf("total %s %d", name, totals[name])
	}
}

// untidy is a history in which more fails than a node. Only the scenario's goroutine uses its fields.
type untidy struct {
	*history
	totals map[string]int
	// round is the one that is being played.
	round untidyRound
	// obedient: a user follows the remedies. givesUp: Kubernetes drops its evictions.
	obedient, givesUp bool
	// pinnedTo is the nodeName of a Deployment, and pinned counts its pods so far.
	pinnedTo string
	pinned   int
	// slow has the machines whose kubelet renews its Lease long before it reports a boot.
	slow  sets.Set[string]
	downs map[string]downtime
	// ledSince is when an installation last had no leader.
	ledSince time.Time
}

// taintingCloud marks the Node of a stopped machine with stoppedTaint.
const taintingCloud = "openstack"

var stoppedTaint = v1.Taint{Key: "node.cloudprovider.kubernetes.io/shutdown", Effect: v1.TaintEffectNoSchedule}

func (u *untidy) drawSetup() setup {
	h := u.history
	s := setup{platform: oneOf(h, "test", "test", taintingCloud), sidecar: h.oneIn(3), lag: h.drawLags()}
	s.file = strings.ReplaceAll(oneDevice, "test:", s.platform+":")
	if s.sidecar {
		s.storageFence = oneOf(h, classfence.None, classfence.Detach, classfence.Network)
	}
	s.detachFence = !s.sidecar && h.oneIn(2)
	s.writesHang = s.detachFence
	s.noPower = s.detachFence && h.oneIn(3)
	if h.oneIn(2) && s.storageFence != classfence.None { // a sidecar without a fence refuses them
		s.commonFlags = quickest
	}
	c := h.drawCluster(3)
	s.nodes, s.quickKubelets, s.defaultLimit = c.nodes, c.quickKubelets, !h.oneIn(3)
	s.nodeMonitor = c.nodeMonitor
	s.prepare = func(w *world) {
		c.addWorkloads(w)
		w.logf("the setup is %+v", w.setup)
		// Otherwise its pod is never protected, and status never exits with 0.
		fakeapi.Edit(w.api, "", "files-0", func(pv *v1.PersistentVolume) { pv.Spec.CSI.FSType = "nfs" })
		for _, m := range w.machines {
			w.startIdleMonitor(m)
		}
	}
	return s
}

// untidyPlan is what happens in an untidy history.
type untidyPlan struct {
	testsPower, obedient bool
	rounds               []untidyRound
}

// untidyRound is a complication and a blow, both on one machine.
type untidyRound struct {
	complication, blow string
	// victim and other are indexes of machines.
	victim, other int
	lasts         time.Duration

	// Each of these is a detail of one complication.
	failingDevice  deviceFunc
	answerToStart  error
	deniedResource string
	electionTakes  time.Duration
}

func (h *history) drawUntidyPlan(nodes int) untidyPlan {
	plan := untidyPlan{testsPower: !h.oneIn(8), obedient: h.oneIn(2)}

	// The last machine is spared, because it takes the successors.
	victims := min(4, nodes-1)
	for range 2 + h.random.IntN(5) {
		round := untidyRound{
			victim:         h.random.IntN(victims),
			other:          h.random.IntN(victims),
			lasts:          h.seconds(1, 120),
			failingDevice:  oneOf(h, hangs, refuses),
			answerToStart:  oneOf(h, nil, errNoAnswer),
			deniedResource: oneOf(h, "nodes", "pods"),
			electionTakes:  h.seconds(1, 20),
		}
		round.complication, _ = pick(h, complications)
		round.blow, _ = pick(h, blows)
		plan.rounds = append(plan.rounds, round)
	}
	return plan
}

// startIdleMonitor makes a node count as monitored. Without setup.nodeMonitor, its kubelet reports the failures of its volumes.
func (w *world) startIdleMonitor(m *machine) {
	report := volume.NodeReport{Time: metav1.NowMicro()}
	fakeapi.Edit(w.api, "", m.name, func(node *storagev1.CSINode) {
		for _, name := range []string{blockDriver, volume.ClusterName} {
			metav1.SetMetaDataAnnotation(&node.ObjectMeta, volume.NodeReportKey(name), must(report.Encode()))
		}
	})
}

func (u *untidy) play(plan untidyPlan) {
	if plan.testsPower && !u.noPower {
		u.testPower(u.lastMachine().name, true)
	}
	u.obedient = plan.obedient
	u.pass(askEvery)

	for _, round := range plan.rounds {
		u.round = round
		u.inflict(complications, round.complication)
		u.inflict(blows, round.blow)
		u.pass(round.lasts)
	}

	u.obedient = false
	u.do(u.endHiddenFaults)
	u.pass(90 * time.Second)
	u.strikeProtectedPod()
	u.do(u.endFaults)
	u.wantWaitsToEnd()
}

func (u *untidy) inflict(faults map[string]func(*untidy, *machine), name string) {
	u.do(func() {
		m := u.machines[u.round.victim]
		u.logf("FAULT %s: %s", m.name, name)
		faults[name](u, m)
	})
}

// complications take no pod down by themselves.
var complications = map[string]func(*untidy, *machine){
	"its device fails": func(u *untidy, m *machine) { u.devices[m.name] = u.round.failingDevice },
	"its start fails": func(u *untidy, m *machine) {
		answer := u.round.answerToStart
		u.devices[m.name] = func(ctx context.Context, a action) error {
			if a == actionOn {
				return answer
			}
			return u.wiredTo(m.name)(ctx, a)
		}
	},
	"it registers slowly":          func(u *untidy, m *machine) { u.slow.Insert(m.name) },
	"a Deployment names it":        func(u *untidy, m *machine) { u.pinnedTo = m.name },
	"Kubernetes gives up evicting": func(u *untidy, _ *machine) { u.givesUp = true },
	"a webhook denies":             func(u *untidy, _ *machine) { u.webhook = deniesAll(u.round.deniedResource) },
	"the leader dies":              func(u *untidy, _ *machine) { u.kill(u.round.electionTakes) },
	"the hidden faults end":        func(u *untidy, _ *machine) { u.endHiddenFaults() },
	"the attacher is down":         func(u *untidy, _ *machine) { u.attacher.down = true },
	"unpublishing fails":           func(u *untidy, _ *machine) { u.attacher.fails = true },
	"a node joins": func(u *untidy, _ *machine) {
		m := u.addMachine(time.Now())
		m.notReady = true
		u.setReady(m.name, v1.ConditionFalse)
		u.startIdleMonitor(m)
	},
	"a node is parked": func(u *untidy, _ *machine) {
		if m := u.lastMachine(); u.isInService(m) && !m.cut {
			u.maintain(m, (*world).park)
		}
	},
}

// blows take pods down, or end that.
var blows = map[string]func(*untidy, *machine){
	"it hangs":               (*untidy).hang,
	"it hangs with another":  func(u *untidy, m *machine) { u.hang(m); u.hang(u.machines[u.round.other]) },
	"it hangs with a leader": func(u *untidy, m *machine) { u.hang(m); u.kill(15 * time.Second) },
	"its kubelet exits":      func(_ *untidy, m *machine) { stopKubelet(m) },
	"its connection dies":    func(_ *untidy, m *machine) { loseAPIServer(m) },
	"it is isolated":         func(_ *untidy, m *machine) { m.cut, m.isolated = m.on, m.on },
	"its cord is pulled":     (*untidy).pullCord,
	"it is stopped":          (*untidy).shutDown,
	"a mount breaks":         func(_ *untidy, m *machine) { breakMount(m) },
	"a mount breaks, and is never unmounted": func(_ *untidy, m *machine) {
		if inUse := m.volumesInUse(); len(inUse) > 0 {
			breakMount(m)
			m.neverUnmounts = inUse[0]
		}
	},
	"its boot disk dies": func(u *untidy, m *machine) {
		if m.started && !m.cut {
			m.mute, m.notReady = true, true
			u.setReady(m.name, v1.ConditionFalse)
		}
	},
	"it is deleted with its Node": func(u *untidy, m *machine) {
		if u.nodes[m.name] != nil && !m.inMaintenance {
			u.pullCord(m)
			u.deleteNode(m)
		}
	},
	"all are repaired": func(u *untidy, _ *machine) { u.endFaults() },
}

func (*untidy) hang(m *machine) { hangKubelet(m) }

func (u *untidy) pullCord(m *machine) {
	m.deadOutlets.Insert("pdu-" + m.name)
	u.shutDown(m)
}

// endHiddenFaults ends those that no object shows, and so no forecast can know.
func (u *untidy) endHiddenFaults() {
	u.logf("the hidden faults end")
	u.webhook, u.attacher = nil, attacher{}
	clear(u.devices)
	for _, m := range u.machines {
		m.neverUnmounts = ""
	}
}

// endFaults starts only the machines that ha-sidecar has not switched off.
func (u *untidy) endFaults() {
	u.endHiddenFaults()
	u.logf("all faults end")
	u.givesUp = false
	clear(u.slow)
	for _, m := range u.machines {
		m.ailments = ailments{}
		clear(m.broken)
		if m.leftToUser || m.inMaintenance {
			m.leftToUser = false
			u.uncordon(m)
		}
	}
}

// pass lets time pass, while a user keeps asking for the status.
func (u *untidy) pass(d time.Duration) {
	for range d / time.Second {
		u.do(u.runSurroundings)
		if u.run(time.Second); u.isDue(askEvery) {
			u.ask()
		}
	}
}

// passUntil reports whether done, which may read the world, came true in time.
func (u *untidy) passUntil(within time.Duration, done func() bool) (ok bool) {
	for end := time.Now().Add(within); !ok && time.Now().Before(end); {
		u.pass(time.Second)
		u.do(func() { ok = done() })
	}
	return ok
}

func (u *untidy) runSurroundings() {
	if u.givesUp {
		u.evictor.waiting = nil
	}
	for _, m := range u.machines {
		if age := time.Since(m.bootedAt); u.slow.Has(m.name) && age < 50*time.Second {
			m.mute = age < 45*time.Second
		}
		if node := u.nodes[m.name]; node != nil && u.platform == taintingCloud {
			u.runCloud(m, node)
		}
	}
	if u.pinnedTo != "" && u.isDue(5*time.Second) {
		u.replacePinnedPod()
	}
	u.noteDowntimes()
}

func (u *untidy) runCloud(m *machine, node *v1.Node) {
	switch {
	case nodestate.Reported(node).Ready():
		u.removeTaints(m.name, func(t v1.Taint) bool { return t == stoppedTaint })
	case !m.on && m.hasPower() && !slices.Contains(node.Spec.Taints, stoppedTaint):
		u.editNode(m.name, func(node *v1.Node) { node.Spec.Taints = append(node.Spec.Taints, stoppedTaint) })
	}
}

func (u *untidy) replacePinnedPod() {
	if pod := u.pods[fmt.Sprint("pinned-", u.pinned)]; pod == nil || pod.DeletionTimestamp != nil {
		u.pinned++
		pod = newPod(fmt.Sprint("pinned-", u.pinned), u.pinnedTo, "ReplicaSet")
		setScheduled(pod)
		u.api.Add(pod)
	}
}
