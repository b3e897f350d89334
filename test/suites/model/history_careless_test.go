package model

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// TestCarelessUsers plays one history for each seed, with a user who has set enforce and a fence, and nothing else.
// Whatever that user has left out, no move may start a second writer or lose an acknowledged write.
func TestCarelessUsers(t *testing.T) {
	totals := map[string]int{}
	for seed := *firstSeed; seed < *firstSeed+*histories; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			c := &careless{history: newHistory(seed, hashOf("careless"))}
			c.user = c.drawUser()
			misfortunes := c.drawMisfortunes()

			play(t, c.user.setup(), func(w *world) {
				c.world = w
				c.play(misfortunes)
				w.do(func() { c.addTo(totals) })
			})
		})
	}
	logTotals(t, totals)
}

// careless is the history of one such user. The world's lock guards its fields.
type careless struct {
	*history
	user   user
	losses *losses
	// coldUntil is when a process that has just started can list the PersistentVolumes.
	coldUntil time.Time
	// outageEndsAt is when the API server is back.
	outageEndsAt time.Time
	deletedNodes int
}

// misfortune is one step of such a history.
type misfortune struct {
	// name is a key of failuresOfMachines or of sequels.
	name, node string
	// lasts is how long ha-sidecar or the API server is away, and wait is the time until the next step.
	lasts, wait time.Duration
}

// drawMisfortunes returns a few failures, each with what follows on the same machine.
func (c *careless) drawMisfortunes() (all []misfortune) {
	add := func(name, node string, wait time.Duration) {
		all = append(all, misfortune{name: name, node: node, lasts: c.seconds(1, 45), wait: wait})
	}
	// A step may come before the failure is noticed, during its fence, after it, or after Kubernetes' eviction.
	drawWait := func() time.Duration {
		return oneOf(c.history, c.seconds(1, 45), c.seconds(45, 75), c.seconds(75, 150), c.seconds(75, 150), c.seconds(340, 400))
	}

	for round := range 2 + c.random.IntN(3) {
		node := oneOf(c.history, c.user.busyNode, c.user.drawNode(c.history))
		failure, _ := pick(c.history, failuresOfMachines)
		if round == 0 {
			failure = oneOf(c.history, failure, failure, partition)
		}
		if c.user.driver == longhorn { // Only a partition leaves writes on one replica.
			failure = oneOf(c.history, failure, partition)
		}
		add(failure, node, drawWait())

		if failure == partition && c.oneIn(3) {
			add(networkReturns, node, c.seconds(0, 20))
			add(oneOf(c.history, newLeader, nothing), node, drawWait())
		}
		for range c.random.IntN(3) {
			sequel, _ := pick(c.history, sequels)
			another, _ := pick(c.history, failuresOfMachines)
			add(oneOf(c.history, sequel, sequel, sequel, another), node, oneOf(c.history, c.seconds(0, 20), drawWait()))
		}

		switch c.random.IntN(6) {
		case 0: // It stays as it is.
		case 1, 2:
			for _, name := range []string{nodeDeletion, oneOf(c.history, restart, restart, nothing), repair} {
				add(name, node, oneOf(c.history, 0, c.seconds(1, 90)))
			}
			all[len(all)-1].wait = c.seconds(0, 2)
			add(newPodOnIt, node, c.seconds(30, 120))
		default:
			add(repair, node, c.seconds(1, 120))
		}
	}
	return all
}

const (
	partition      = "it is partitioned"
	nodeDeletion   = "its Node is deleted"
	restart        = "ha-sidecar restarts"
	repair         = "it is repaired"
	newPodOnIt     = "it gets a new pod"
	nothing        = "nothing happens"
	newLeader      = "another leader takes over"
	networkReturns = "its network returns before its kubelet"
)

// failuresOfMachines happen only to a machine that runs.
var failuresOfMachines = map[string]func(*careless, *machine){
	partition:              func(_ *careless, m *machine) { isolate(m) },
	"its kubelet exits":    func(_ *careless, m *machine) { stopKubelet(m) },
	"its kubelet hangs":    func(_ *careless, m *machine) { hangKubelet(m) },
	"its cord is pulled":   func(c *careless, m *machine) { c.unplug(m) },
	"it is stopped":        func(c *careless, m *machine) { c.shutDown(m) },
	"it loses the storage": (*careless).losePath,
	"it hibernates, if it can": func(c *careless, m *machine) {
		isolate(m)
		m.hibernates = c.user.platform.hibernates
	},
}

// sequels follow a failure. Each does nothing if the world is in no state for it.
var sequels = map[string]func(c *careless, m *machine, lasts time.Duration){
	nothing:      func(*careless, *machine, time.Duration) {},
	repair:       func(c *careless, m *machine, _ time.Duration) { c.repair(m) },
	restart:      func(c *careless, _ *machine, lasts time.Duration) { c.restart(lasts) },
	nodeDeletion: func(c *careless, m *machine, _ time.Duration) { c.deleteFencedNode(m) },
	newPodOnIt: func(c *careless, m *machine, _ time.Duration) {
		if !c.apiDown && c.nodes[m.name] != nil {
			c.addWorkload(fmt.Sprint("db-later-", len(c.workloads)), m.name, blockDriver)
		}
	},
	newLeader: func(c *careless, _ *machine, lasts time.Duration) { c.kill(lasts) },
	"the API server is away": func(c *careless, _ *machine, lasts time.Duration) {
		c.outageEndsAt = time.Now().Add(2 * lasts)
		c.setAPIDown(true)
	},
	networkReturns: func(_ *careless, m *machine, _ time.Duration) {
		m.isolated = false
		m.hibernates = false
	},
	"it reboots": func(c *careless, m *machine, _ time.Duration) {
		if m.on {
			c.reboot(m)
		}
	},
}

func (*careless) losePath(m *machine) {
	m.storageLost = true
	for workload := range m.runs {
		if needsAttachment(workload) {
			m.broken.Insert(workload)
		}
	}
}

// repair starts no machine that ha-sidecar has switched off.
func (c *careless) repair(m *machine) {
	m.ailments = ailments{}
	clear(m.broken)
	if m.leftToUser {
		m.leftToUser = false
		c.powerOn(m)
	}
}

// restart ends all processes. The caches of the next ones sync at different times.
func (c *careless) restart(after time.Duration) {
	c.kill(after)
	c.coldUntil = time.Now().Add(after + 5*time.Second)
	if c.sidecar {
		c.besideDriver.kill()
		c.sidecarDownUntil = time.Now().Add(after)
	}
}

// deleteFencedNode deletes the Node of a machine that has failed, and can write no volume any more. To delete any other
// is the user's own order to start a second writer.
func (c *careless) deleteFencedNode(m *machine) {
	writes := func(pod *v1.Pod) bool { return slices.Contains(c.writersOf(pod.Name), m) }
	hasFailed := c.nodes[m.name] != nil && nodestate.Reported(c.nodes[m.name]).Unknown()
	if hasFailed && !c.apiDown && !slices.ContainsFunc(c.workloads, writes) {
		c.deletedNodes++
		c.removeNode(m)
	}
}

// lastTimerEndsWithin is how long Kubernetes takes to give a node up, to evict its pods, and to detach their volumes.
const lastTimerEndsWithin = monitorGrace + defaultToleration + maxWaitForUnmount + time.Minute

func (c *careless) play(misfortunes []misfortune) {
	c.do(func() { c.api.SetFault(c.failRead) })
	if c.user.power == testedScript {
		c.testPower(c.lastMachine().name, true)
	}

	c.do(func() {
		c.losses = c.judgeLosses(c.user.driver == longhorn)
		c.mustStay = c.hasNoSafeFence
	})
	c.afterStep = func() { c.do(c.runSurroundings) }
	c.run(time.Minute)

	for _, next := range misfortunes {
		c.do(func() { c.inflict(next) })
		c.run(next.wait)
	}
	if c.hasFailedMachine() {
		c.run(lastTimerEndsWithin)
	}

	// Old mounts write again, and the holds end.
	c.do(func() {
		c.logf("all machines are repaired")
		for _, m := range c.machines {
			c.repair(m)
		}
	})
	c.run(3 * time.Minute)
}

// hasNoSafeFence reports whether a pod has to stay on its failed node, whatever the limit allows.
func (c *careless) hasNoSafeFence(pod *v1.Pod) bool {
	if isOnSharedDisk(pod) {
		return true
	}
	if needsAttachment(pod.Name) && c.user.hasUsableStorageFence() {
		return false
	}

	m := c.machine(pod.Spec.NodeName)
	i := slices.Index(c.machines, m)
	hasWrongEntry := c.user.power != "" && c.user.plugs[i] != i
	mayLoseWrites := c.user.driver == longhorn && m.unansweredAt.After(m.renewed)
	return hasWrongEntry || mayLoseWrites || m.name == c.user.localDatabase || slices.ContainsFunc(c.podsOn(m.name), isOnSharedDisk)
}

func (c *careless) hasFailedMachine() (found bool) {
	c.do(func() {
		found = slices.ContainsFunc(c.machines, func(m *machine) bool { return !m.on || m.ailments != ailments{} })
	})
	return found
}

func (c *careless) inflict(next misfortune) {
	c.logf("FAULT %s: %s", next.node, next.name)
	m := c.machine(next.node)
	if sequel := sequels[next.name]; sequel != nil {
		sequel(c, m, next.lasts)
	} else if m.on {
		failuresOfMachines[next.name](c, m)
	}
}

// failRead is the API server's fault for a request.
func (c *careless) failRead(a clienttesting.Action) (before, after error) {
	if a.GetResource().Resource == "persistentvolumes" && a.GetVerb() != "get" && time.Now().Before(c.coldUntil) {
		return errCut, nil
	}
	return c.user.forbidResults(a)
}

// forbidResults is the API server's fault for an installation without the right to read the results of the tests.
func (u user) forbidResults(a clienttesting.Action) (before, after error) {
	if get, ok := a.(clienttesting.GetAction); ok && u.resultsUnreadable && get.GetName() == classfence.ResultsConfigMap {
		return apierrors.NewForbidden(v1.Resource("configmaps"), get.GetName(), errors.New("no role")), nil
	}
	return nil, nil
}

func (c *careless) runSurroundings() {
	if c.outage && time.Now().After(c.outageEndsAt) {
		c.setAPIDown(false)
	}
	if c.user.platform.taints && !c.apiDown {
		for _, m := range c.machines {
			c.runCloud(m)
		}
	}
	c.losses.step()
}

// runCloud gives the shutdown taint to a node that is not Ready, and whose machine is stopped or hibernates.
func (c *careless) runCloud(m *machine) {
	stopped := !m.on && m.hasPower()
	halted := stopped || m.hibernates

	switch node := c.nodes[m.name]; {
	case node == nil:
	case nodestate.Reported(node).Ready():
		c.removeTaints(m.name, func(t v1.Taint) bool { return t == stoppedTaint })
	case halted && !slices.Contains(node.Spec.Taints, stoppedTaint):
		c.taintNode(m, stoppedTaint)
	}
}

// refusals has a part of the event for each kind. They only show what the histories have reached, and judge nothing.
var refusals = map[string]string{
	"untested":          "requireProof",
	"failedTest":        "failed its test",
	"unreadableResults": classfence.ResultsConfigMap,
	"wrongMachine":      "names the machine of",
	"noAddresses":       "fenceAddresses",
	"noKeepOff":         allowLUNReuse,
	"lostWrites":        allowLostWrites,
	"localDisks":        "localDisks: expendable",
	"sharedDisk":        "SharedDisk",
}

func (c *careless) addTo(totals map[string]int) {
	for name, n := range map[string]int{
		"histories": 1, "historiesWithMoves": min(1, c.losses.moves), "moves": c.losses.moves, "storageFences": c.storage.fences,
		"offs": c.losses.offs, "keptPods": len(c.eventsWith("EvictionPrevented")), "deletedNodes": c.deletedNodes,
	} {
		totals["careless/"+name] += n
	}

	for kind, part := range refusals {
		isRefusal := func(event string) bool { return strings.HasPrefix(event, "db-") }
		if slices.ContainsFunc(c.eventsWith(part), isRefusal) {
			totals["careless/historiesWithRefusal/"+kind]++
		}
	}
}
