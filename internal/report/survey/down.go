package survey

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/report/outage"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// down is what fails at this moment. Unlike a survey, it is computed for each request and scrape.
type down struct {
	outages []status.Outage
	// waits are those of holds and fences, and ofMoves those of the outages, by pod.
	waits   []status.Wait
	ofMoves map[string]status.Wait
	now     time.Time
}

func (s *Surveyor) findDown() down {
	d, advise := down{now: s.cfg.Clock.Now()}, s.adviser()
	complete := func(w status.Wait) status.Wait {
		w = outage.Complete(w)
		w.Remedy = move.NameNode(advise(w.Node, w.Remedy), w.Node)
		return w
	}
	if s.cfg.Outages != nil {
		d.outages, d.ofMoves = s.cfg.Outages()
	}
	for pod, w := range d.ofMoves {
		d.ofMoves[pod] = complete(w)
	}
	for _, source := range s.cfg.Waits {
		for _, w := range source() {
			d.waits = append(d.waits, complete(w))
		}
	}
	return d
}

func (s *Surveyor) adviser() func(node, remedy string) string {
	if s.cfg.Adviser == nil {
		return func(_, remedy string) string { return remedy }
	}
	return s.cfg.Adviser()
}

func (d down) overdue() (waits []status.Wait) {
	for _, o := range d.outages {
		waits = append(waits, d.ofMoves[o.Namespace+"/"+o.Name])
	}
	return slices.DeleteFunc(append(waits, d.waits...), func(w status.Wait) bool { return !outage.IsOverdue(w, d.now) })
}

func (d down) problems() (problems []status.Problem) {
	for _, w := range d.overdue() {
		message := fmt.Sprintf("the wait %s on node %s should have ended by %s: %s", w.Reason, w.Node, w.Deadline.UTC().Format(time.RFC3339), w.Message)
		problems = append(problems, status.Problem{
			Code: status.WaitOverdue, Message: move.Join("; last error: ", message, w.LastError),
			Remedy: cmp.Or(w.Remedy, "see the events in kubectl describe node "+w.Node),
		})
	}
	return problems
}

// unprotect returns forecasts in which no pod that is down and blocked counts as protected. It does not modify pods.
func (d down) unprotect(pods []status.Pod) (_ []status.Pod, changed bool) {
	stuck := map[[2]string]status.Outage{}
	for _, o := range d.outages {
		if o.Blocked {
			stuck[[2]string{o.Namespace, o.Name}] = o
		}
	}
	if len(stuck) == 0 {
		return pods, false
	}
	pods = slices.Clone(pods)
	for i := range pods {
		p := &pods[i]
		o, isStuck := stuck[[2]string{p.Namespace, p.Name}]
		for _, outcome := range []*status.Outcome{&p.LostPath, &p.DeadNode, &p.Stopped, &p.PowerLoss} {
			if isStuck && outcome.Protected() {
				*outcome = status.Outcome{Result: status.Blocked, Reason: o.Reason, Message: "the pod is down now: " + o.Message, Remedy: move.Join(": ", o.Remedy, o.Command)}
			}
		}
	}
	return pods, true
}

// count leaves out the pods of other installations.
func (s *Surveyor) count(pods []status.Pod) (protection status.Protection) {
	for i := range pods {
		if p := &pods[i]; s.watches(p) {
			protection.Add(p)
		}
	}
	return protection
}
