package model

import (
	"cmp"
	"slices"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// A script's times count from the outage. They keep clear of the moments at which ha-sidecar or Kubernetes decide, so
// that the order of goroutines can shift an outcome by seconds, but cannot change it.
const (
	// backEarly is after a Lease is overdue, and before its node is Unknown. backLate is well after that.
	backEarly = 35 * time.Second
	backLate  = 70 * time.Second
	never     = time.Duration(0)
	// horizon is when a script ends at the latest.
	horizon = 150 * time.Second
	// evictionTakes is the time between a broken mount and the outage.
	evictionTakes = 50 * time.Second
)

// script is a history that is drawn before it is played, so that it can be played again with a variation.
type script struct {
	// start shifts the outage against the timers of ha-sidecar and of the kubelets.
	start    time.Duration
	bootTime time.Duration
	cacheLag time.Duration
	// outage has the nodes that are cut off together, and when each is back. dead is one that never is.
	outage map[string]time.Duration
	dead   string
	// circumstance applies to dead. It is a key of circumstances, or "".
	circumstance string
	// brokenMount is a node on which a mount breaks before the outage, or "".
	brokenMount string
	// poison is the only workload, and hangs each node that it lands on; or "".
	poison string
}

var circumstances = map[string]func(w *world, node string){
	"cordoned":                 func(w *world, node string) { w.editNode(node, cordon) },
	"paused":                   func(w *world, node string) { w.annotate(node, volume.AnnotationPaused, "repair") },
	"its device refuses":       func(w *world, node string) { w.devices[node] = refuses },
	"power fencing is stopped": func(w *world, _ string) { w.stopFencing() },
	"a second pod":             func(w *world, node string) { w.addWorkload("db-second", node, blockDriver) },
	"a pod of another driver":  func(w *world, node string) { w.addWorkload("files-second", node, filesDriver) },
}

func firstPodOf(node string) string { return "db-" + strings.TrimPrefix(node, "n") }

func (h *history) drawScript() script {
	nodes := []string{"n0", "n1", "n2", "n3"} // n4 takes the successors
	h.random.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	s := script{
		start: h.seconds(10, 40), bootTime: h.seconds(2, 30), cacheLag: h.seconds(0, 1),
		dead: nodes[0], outage: map[string]time.Duration{nodes[0]: never},
	}
	others := nodes[1 : 1+h.random.IntN(len(nodes))]
	switch h.random.IntN(8) {
	case 0:
		s.poison = firstPodOf(s.dead)
		return s
	case 1, 2:
		s.brokenMount, others = nodes[3], nodes[1:1+h.random.IntN(2)]
	}
	for _, node := range others {
		s.outage[node] = oneOf(h, backEarly, backEarly, backLate, never)
	}
	if h.oneIn(3) {
		s.circumstance, _ = pick(h, circumstances)
	}
	return s
}

// variation is what is added to a script.
type variation struct {
	// sidecar has only the fields of a sidecar.
	sidecar setup
	// eachSecond gets the time since the outage, which begins negative. It runs without the world's lock.
	eachSecond func(w *world, now time.Duration)
}

// outcome is what the machines and pods did, with the times since the outage.
type outcome struct {
	// offs has when each machine lost its power, and moves when each pod began to run on another machine.
	offs, moves timeline
	// down has the pods that did not run well in the end.
	down  sets.Set[string]
	trace string
}

type timeline map[string][]time.Duration

// play ends once the outage is over and all pods run, or at the horizon. For pods that are expected to run, it waits
// a minute longer, which covers a sidecar's turn to fence.
func (s script) play(t *testing.T, v variation, isExpected func(pod string) bool) outcome {
	t.Helper()
	o := observer{outcome: outcome{offs: timeline{}, moves: timeline{}}, wasOn: map[string]bool{}, ranOn: map[string]string{}}
	play(t, s.setup(v.sidecar), func(w *world) {
		now := -s.start
		if s.brokenMount != "" {
			now -= evictionTakes
		}
		for ; now < horizon+time.Minute; now += time.Second {
			if v.eachSecond != nil {
				v.eachSecond(w, now)
			}
			w.do(func() { s.strike(w, now); o.observe(w, now) })
			if now > backLate && o.down.Len() == 0 {
				break
			}
			if now >= horizon && !slices.ContainsFunc(o.down.UnsortedList(), isExpected) {
				break
			}
			w.run(time.Second)
		}
		w.traceMu.Lock()
		defer w.traceMu.Unlock()
		o.trace = w.trace.String()
	})
	return o.outcome
}

func (s script) setup(with setup) setup {
	with.fixedPlacement = true
	with.lag = map[string]time.Duration{"nodes": s.cacheLag, "pods": s.cacheLag}
	with.commonFlags = []string{"--workload-free-moves=1", "--workload-backoff-initial=10m"}
	with.prepare = func(w *world) {
		for _, m := range w.machines {
			m.bootTime = s.bootTime
		}
		if s.poison != "" {
			w.keepWorkloads(s.poison)
		}
		if s.circumstance != "" {
			circumstances[s.circumstance](w, s.dead)
		}
	}
	return with
}

func (s script) strike(w *world, now time.Duration) {
	for _, m := range w.machines {
		back, fails := s.outage[m.name]
		switch {
		case now == -evictionTakes && m.name == s.brokenMount:
			breakMount(m)
		case now == 0 && fails:
			w.logf("%s is cut off", m.name)
			m.cut = true
		case now == back && m.cut:
			w.reconnect(m)
		case now > 0 && m.runs[s.poison] != "":
			m.cut = true
		}
	}
}

// observer fills an outcome.
type observer struct {
	outcome
	wasOn map[string]bool
	ranOn map[string]string
}

func (o *observer) observe(w *world, now time.Duration) {
	for _, m := range w.machines {
		if o.wasOn[m.name] && !m.on {
			o.offs[m.name] = append(o.offs[m.name], now)
		}
		o.wasOn[m.name] = m.on
	}
	o.down = w.podsDown()
	for _, pod := range w.workloads {
		for _, m := range w.writersOf(pod.Name) {
			if m.name != cmp.Or(o.ranOn[pod.Name], pod.Spec.NodeName) {
				o.moves[pod.Name] = append(o.moves[pod.Name], now)
			}
			o.ranOn[pod.Name] = m.name
		}
	}
}
