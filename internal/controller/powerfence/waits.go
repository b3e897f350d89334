package powerfence

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// waits has what the fence of each node is waiting for.
type waits struct {
	mu     sync.Mutex
	byNode map[string]status.Wait
}

func (w *waits) get(node string) status.Wait {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.byNode[node]
}

func (w *waits) list() []status.Wait {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Collect(maps.Values(w.byNode))
}

// set stores the wait of a node. It keeps the start and the last error while the reason stays the same. A wait without a
// reason is removed.
func (w *waits) set(wait status.Wait) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if wait.Reason == "" {
		delete(w.byNode, wait.Node)
		return
	}

	if last := w.byNode[wait.Node]; last.Reason == wait.Reason {
		wait.Since = last.Since
		wait.LastError = last.LastError
	}
	if wait.Deadline.IsZero() {
		wait.Deadline = wait.Since.Add(move.Reason(wait.Reason).Deadline().After)
	}

	w.byNode[wait.Node] = wait
}

// setError notes why the node's wait goes on.
func (w *waits) setError(node, message string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if wait, ok := w.byNode[node]; ok {
		wait.LastError = text.Truncate(message, maxMessage)
		w.byNode[node] = wait
	}
}

// Waits returns what the unfinished fences are waiting for, in the order of their nodes.
func (c *Controller) Waits() (all []status.Wait) {
	for _, wait := range c.waits.list() {
		all = append(all, c.correctForReturn(wait))
	}
	slices.SortFunc(all, func(a, b status.Wait) int { return strings.Compare(a.Node, b.Node) })
	return all
}

// correctForReturn replaces the wait of a node that has come back during a call to its device, which may take minutes.
func (c *Controller) correctForReturn(wait status.Wait) status.Wait {
	node, err := c.nodes.Get(wait.Node)
	awaitsOff := wait.Reason == string(move.PowerOff) || wait.Reason == string(move.CordonedNotOff)
	if err != nil || !awaitsOff || !c.stateOf(node).Alive() {
		return wait
	}

	wait.Reason = string(move.PowerOffUncertain)
	wait.Remedy = ""
	wait.Message = "node " + node.Name + " responds again, and a call to its power device has not ended yet"
	wait.Deadline = c.cfg.Clock.Now().Add(c.file.Load().LongestTimeout(node))
	return wait
}

// describeWait names what a node waits for until its next step has succeeded.
func (c *Controller) describeWait(node *v1.Node, v view, p *progress) status.Wait {
	wait := status.Wait{Node: node.Name, Since: c.cfg.Clock.Now()}
	machine := "the machine of node " + node.Name

	// A new leader resumes the wait from the record.
	if at := recordOf(node).Time.Time; !p.described && !at.IsZero() && at.Before(wait.Since) {
		wait.Since = at
	}
	p.described = true

	var reason move.Reason
	next := decide(v)
	switch {
	case next == stepDelay:
		reason = move.PowerOffDelayed
		wait.Message = machine + " is switched off after " + c.describeDelay(node)
		wait.Since = nodestate.Reported(node).Since
		wait.Deadline = c.dueAt(node).Add(2 * tick)
	case next == stepPostpone:
		reason = move.TaintRemoved
		wait.Message = move.TaintRemoved.Row().Meaning
	case next == stepOff, next == stepVerify:
		reason = move.PowerOff
		wait.Message = machine + " is not verified to be off yet"
		// Each attempt rewrites the record, so its time is not that of the first.
		if state := nodestate.Reported(node); v.phase == nodestate.PowerSwitchingOff && state.Unknown() {
			wait.Since = move.Earlier(wait.Since, cmp.Or(c.dueAt(node), state.Since))
		}
	case next == stepRead:
		reason, wait.Message, wait.Deadline = c.describeMaintenance(node)
	case v.phase == "", next == stepDestroyed:
		return wait
	case next == stepStayOff:
		reason = move.KeptOff
		wait.Message = machine + " is not switched on, because " + v.keptOff
		if len(c.trust().startable(node)) == 0 || awaitsStart(node) {
			reason = move.MachineNotStarted // the operator has not asked for this
		}
	case next == stepOn:
		reason = move.MachineNotStarted
		wait.Message = machine + " is not switched on yet"
	case next == stepEnd, next == stepUntaint, next == stepAbandon, next == stepStop:
		reason = move.MachineNotReleased
		wait.Message = "node " + node.Name + " still has the record or the taint of its power fence"
	case p.renewsAfterOff(v):
		reason = move.MachineUnidentified
		wait.Message = "node " + node.Name + " was switched off and renews its Lease, but has not reported its boot ID; no other machine is switched off until it does"
	case v.phase == nodestate.PowerOn:
		reason = move.MachineBooting
		wait.Message = machine + " was switched on, and has not reported a new boot"
	case v.emptying:
		reason = move.MachineEmptying
		wait.Message = fmt.Sprintf("%s stays off until these have left it: %s", machine, cmp.Or(listNames(c.listRemaining(node, p)), "its volumes"))
	default:
		reason = move.PowerOffUncertain
		wait.Message = "an earlier call may still switch off " + machine
		wait.Deadline = move.Latest(p.uncertainUntil, p.offSince).Add(abandonAfter + requestTimeout)
	}

	if at := c.quotas.nextRunOf(job{node.Name, string(next)}); at.After(c.cfg.Clock.Now()) {
		wait.Message += "; to spare the platform's quota, the next attempt is at " + at.UTC().Format(time.TimeOnly+" MST")
	}

	wait.Reason = string(reason)
	wait.Remedy = reason.Row().Remedy
	return wait
}

// describeMaintenance returns the wait of a machine whose power is only read. The deadline is zero for a cordoned node.
func (c *Controller) describeMaintenance(node *v1.Node) (_ move.Reason, message string, deadline time.Time) {
	machine := "the machine of node " + node.Name
	if until, rebooting := c.cfg.Evidence.Evidence().Rebooting[node.Name]; rebooting && !node.Spec.Unschedulable {
		return move.PowerOffDelayed, machine + " has announced a shutdown, and has time to boot", until.Add(requestTimeout)
	}
	return move.CordonedNotOff, machine + " is cordoned, and is not verified to be off", time.Time{}
}
