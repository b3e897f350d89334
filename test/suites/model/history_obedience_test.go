package model

import (
	"regexp"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// This file has a user who takes each remedy literally. Every remedy is judged, and some are carried out.

var (
	nodeInText = regexp.MustCompile(`\bn\d+\b`)
	phraseEnd  = regexp.MustCompile(`[,:] (?:and |or )?(?:only )?(?:then )?| (?:and|or),? (?:then )?| && `)
	// drastic matches an order that can stop a pod or end a fence.
	drastic = regexp.MustCompile(`^(power|switch|shut|turn|reboot|restart|reset|stop|drain|delete|evict|cordon|uncordon|taint|untaint|make sure|kubectl)\b|unfence|confirm-off|machine-off|out-of-service`)
)

// reading is one remedy in the hands of the user.
type reading struct {
	*untidy
	text, pod string
	m         *machine
	// acts is false if the user only thinks it through. drained is true once the remedy has asked for a drain.
	acts, drained bool
}

// premises make the rest of their clause conditional.
var premises = map[string]func(*machine) bool{
	"if the node does not respond":                               func(m *machine) bool { return !m.responds() },
	"to move this pod off a node that responds":                  (*machine).responds,
	"if its machine is off already":                              func(m *machine) bool { return !m.on },
	"once its machine is off":                                    func(m *machine) bool { return !m.on },
	"once you have seen that the machine is off":                 func(m *machine) bool { return !m.on },
	"if the machine is gone for good":                            func(*machine) bool { return false },
	"if it is an operator whose only pod was on the failed node": func(*machine) bool { return false },
	"if it waits for the old containers to stop":                 func(*machine) bool { return false },
	"if it cannot boot":                                          func(m *machine) bool { return !m.hasPower() },
	"once it has no old mounts":                                  func(m *machine) bool { return len(m.runs) == 0 && m.neverUnmounts == "" },
}

// orders are the phrases that the user understands. One without a function stops nothing, and is left undone.
var orders = []struct {
	phrase *regexp.Regexp
	follow func(*reading)
}{
	{regexp.MustCompile(`^(make sure|check) that the machine.* is off|^power it off$`), (*reading).switchOff},
	{regexp.MustCompile(`^kubectl ha-sidecar confirm-off`), (*reading).confirm},
	{regexp.MustCompile(`^drain\b`), (*reading).drainNode},
	{regexp.MustCompile(`^reboot (the node|it)`), (*reading).rebootNode},
	{regexp.MustCompile(`^delete the pod$|^kubectl delete pod `), (*reading).deletePod},
	{regexp.MustCompile(`^(kubectl uncordon|uncordon the node)`), (*reading).uncordonNode},
	{regexp.MustCompile(`^annotate .*ha-sidecar.io/unfence`), (*reading).unfence},
	{regexp.MustCompile(`^start (the|its) machine`), (*reading).startMachine},
	{regexp.MustCompile(`^delete (its Node|the VolumeAttachments)|machine-off=`), (*reading).wantNothingWorking},
	{regexp.MustCompile(`^cordon |^uncordon$|^kubectl (cordon|describe|get|logs|ha-sidecar status) |^restart it if it hangs$|/paused-$|^restart the pods there whose volumes have failed`), nil},
}

func (u *untidy) readRemedies(s status.Status) {
	for _, o := range s.Down {
		u.read(o.Remedy+": "+o.Command, o.Node, o.Name)
	}
	for _, in := range s.Instances {
		for _, w := range in.Waits {
			u.read(w.Remedy, w.Node, "")
		}
		for _, n := range in.Nodes {
			u.read(n.Hold, n.Name, "")
		}
		for _, p := range in.Problems {
			u.read(p.Remedy, nodeInText.FindString(p.Remedy+" "+p.Message), "")
		}
	}
	for _, p := range s.Pods {
		for _, o := range []status.Outcome{p.LostPath, p.DeadNode, p.Stopped, p.PowerLoss} {
			u.read(o.Remedy, p.Node, p.Name)
		}
	}
}

func (u *untidy) read(text, node, pod string) {
	if named := nodeInText.FindString(text); named != "" {
		node = named
	}
	if text == "" || node == "" {
		return
	}
	u.totals["remediesRead"]++
	// The user acts by the clock, so that the answers do not change the faults that a seed draws.
	r := &reading{untidy: u, text: text, pod: pod, m: u.machine(node), acts: u.obedient && u.isDue(3*askEvery)}
	for clause := range strings.SplitSeq(text, "; ") {
		for _, phrase := range phraseEnd.Split(clause, -1) {
			for _, filler := range []string{"or ", "then ", "run "} {
				phrase = strings.TrimPrefix(phrase, filler)
			}
			if holds := premises[phrase]; holds != nil && !holds(r.m) {
				break
			}
			r.obey(phrase)
		}
	}
}

func (r *reading) obey(phrase string) {
	for _, order := range orders {
		if order.phrase.MatchString(phrase) {
			if order.follow != nil {
				order.follow(r)
			}
			return
		}
	}
	if drastic.MatchString(phrase) {
		r.violated("the user does not understand %q in %q", phrase, r.text)
	}
}

func (r *reading) act(name string, f func()) {
	if r.acts && r.nodes[r.m.name] != nil {
		r.logf("the user follows %q on %s: %s", r.text, r.m.name, name)
		r.totals["followed"+name]++
		f()
	}
}

// wantNotWorking excuses a node that has only just returned.
func (r *reading) wantNotWorking(pod string) {
	justReturned := time.Since(r.downs[pod].since) <= visibleWithin || time.Since(r.m.silentAt) <= renewInterval
	if r.worksOn(pod, r.m) && !justReturned {
		r.violated("the remedy %q stops pod %s, which works on %s", r.text, pod, r.m.name)
	}
}

func (r *reading) wantNothingWorking() {
	for pod := range r.m.runs {
		r.wantNotWorking(pod)
	}
}

// stopMachine waits for the drain, if the remedy has asked for one.
func (r *reading) stopMachine(name string, stop func(*world, *machine)) {
	if !r.drained {
		r.wantNothingWorking()
		r.act(name, func() { stop(r.world, r.m) })
	} else if r.m.inMaintenance {
		r.act(name, func() { r.m.afterDrain = stop })
	}
}

func (r *reading) switchOff()  { r.stopMachine("SwitchOff", (*world).shutDown) }
func (r *reading) rebootNode() { r.stopMachine("Reboot", (*world).reboot) }

// drainNode moves the pods in order. It would not end on a node that does not respond.
func (r *reading) drainNode() {
	if r.drained = true; r.isInService(r.m) && r.m.responds() {
		r.act("Drain", func() { r.drain(r.m) })
	}
}

// confirm refuses a node that responds, as the command does.
func (r *reading) confirm() {
	node := r.nodes[r.m.name]
	if node == nil || hasOutOfService(node) || !nodestate.Reported(node).Unknown() {
		return
	}
	if r.drained && r.m.on {
		return
	}
	taint, _ := nodestate.ConfirmationTaint(node.Status.NodeInfo.BootID)
	r.act("ConfirmOff", func() {
		r.editNode(node.Name, func(node *v1.Node) { node.Spec.Taints = append(node.Spec.Taints, taint) })
	})
}

func (r *reading) deletePod() {
	if r.pods[r.pod] != nil {
		r.wantNotWorking(r.pod)
		r.act("DeletePod", func() { r.editPod(r.pod, terminate) })
	}
}

func (r *reading) uncordonNode() {
	r.act("Uncordon", func() {
		r.m.inMaintenance, r.m.afterDrain = false, nil
		r.editNode(r.m.name, func(node *v1.Node) { node.Spec.Unschedulable = false })
	})
}

func (r *reading) unfence() {
	r.act("Unfence", func() { r.annotate(r.m.name, volume.AnnotationUnfence, "clean") })
}

func (r *reading) startMachine() { r.act("Start", func() { r.powerOn(r.m) }) }
