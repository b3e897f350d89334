package model

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// This file has W11 and W12. It compares what status says with what the machines do.

const (
	askEvery = 20 * time.Second
	// movesWithin allows for the waits that end by themselves, and waitsEndWithin for the longest deadline.
	movesWithin    = 15 * time.Minute
	waitsEndWithin = 25 * time.Minute
)

// downtime is that of a workload.
type downtime struct {
	cause string
	since time.Time
}

func (m *machine) responds() bool { return m.started && !m.cut }

// whyDown is empty unless a workload is down because of a node or a volume.
func (w *world) whyDown(name string) string {
	pod := w.podOf(name)
	if pod == nil {
		return ""
	}
	m := w.machine(pod.Spec.NodeName)
	switch {
	case !m.responds():
		return m.name + " is dead"
	case m.mute && m.notReady:
		return m.name + " has lost its boot disk"
	case m.broken.Has(name) && !m.mute:
		return "its mount on " + m.name + " is broken"
	}
	if a := w.attachments[name]; a != nil && !w.machine(a.Spec.NodeName).responds() {
		return a.Spec.NodeName + " is dead"
	}
	return ""
}

func (u *untidy) noteDowntimes() {
	if u.leaders() == nil {
		u.ledSince = time.Now()
	}
	for _, pod := range u.allWorkloads() {
		if cause := u.whyDown(pod.Name); cause != u.downs[pod.Name].cause {
			u.downs[pod.Name] = downtime{cause, time.Now()}
		}
	}
}

// leaders is nil if an installation has none, which the command finds from the Leases.
func (u *untidy) leaders() []*replica {
	switch {
	case u.leader == nil:
		return nil
	case !u.sidecar:
		return []*replica{u.leader}
	case u.besideDriver.dead:
		return nil
	}
	return []*replica{u.leader, u.besideDriver}
}

// ask runs status, and judges its answer.
func (u *untidy) ask() status.Status {
	var leaders []*replica
	if u.do(func() { leaders = u.leaders() }); leaders == nil {
		return status.Status{}
	}
	reports := make([]status.Report, len(leaders))
	for i, r := range leaders {
		check(json.Unmarshal(must(r.get(status.Path)), &reports[i]))
	}
	s, exitCode := statuscmd.Summarize(reports)
	if u.totals["answers"]++; exitCode == 0 {
		u.totals["answersWithExit0"]++
	}
	u.do(func() {
		var codes []string
		for _, in := range s.Instances {
			for _, p := range in.Problems {
				codes = append(codes, p.Code)
			}
		}
		u.logf("status exits with %d, problems: %v, blocked: %v %v, down: %+v", exitCode, codes, s.Protection.LostPath.Blocked, s.Protection.DeadNode.Blocked, s.Down)
		u.checkDown(s, exitCode)
		u.readRemedies(s)
	})
	return s
}

// checkDown gives a new leader as long to see a failure as the failure has to show.
func (u *untidy) checkDown(s status.Status, exitCode int) {
	u.noteDowntimes()
	for name, d := range u.downs {
		if d.cause == "" || time.Since(d.since) <= visibleWithin {
			continue
		}
		u.totals["downPodsChecked"]++
		listed := slices.ContainsFunc(s.Down, func(o status.Outage) bool { return o.Name == name || strings.HasPrefix(o.Name, name+"-") })
		if exitCode == 0 {
			u.violated("status exits with 0 while pod %s is down for %v: %s", name, time.Since(d.since), d.cause)
		} else if !listed && time.Since(u.ledSince) > visibleWithin {
			u.violated("status does not list pod %s, which is down for %v: %s", name, time.Since(d.since), d.cause)
		}
	}
}

// promise is a forecast, and the failure that it is about.
type promise struct {
	pod     status.Pod
	failure string
	outcome status.Outcome
	inject  func(*machine)
}

// strikeProtectedPod takes status at its word.
func (u *untidy) strikeProtectedPod() {
	var promises []promise
	for _, p := range u.ask().Pods {
		promises = append(promises, promise{p, "LostPath", p.LostPath, (*machine).losePaths}, promise{p, "DeadNode", p.DeadNode, u.hang},
			promise{p, "Stopped", p.Stopped, u.shutDown}, promise{p, "PowerLoss", p.PowerLoss, u.pullCord})
	}
	u.do(func() {
		promises = slices.DeleteFunc(promises, func(p promise) bool { return !p.outcome.Protected() || !u.worksOn(p.pod.Name, u.machine(p.pod.Node)) })
	})
	if len(promises) == 0 {
		return
	}

	// The seed ranks all pods and failures, whichever of them status has listed and in whichever order.
	rank := func(p promise) uint64 { return hashOf(u.seed, p.pod.Name, p.failure) }
	p := slices.MinFunc(promises, func(a, b promise) int { return cmp.Compare(rank(a), rank(b)) })

	u.totals["protectedAndStruck"+p.failure]++
	var old *v1.Pod
	u.do(func() {
		u.logf("FAULT %s: %s, against which pod %s is protected: %+v", p.pod.Node, p.failure, p.pod.Name, p.outcome)
		old = u.pods[p.pod.Name]
		p.inject(u.machine(p.pod.Node))
	})
	if !u.passUntil(movesWithin, func() bool { return u.runsWell(old.Name) && u.writersOf(old.Name)[0].runs[old.Name] != old.UID }) {
		u.violated("pod %s on %s has not moved after %s, although status said %+v", old.Name, p.pod.Node, p.failure, p.outcome)
	}
}

func (w *world) worksOn(name string, m *machine) bool {
	return w.runsWell(name) && slices.Contains(w.writersOf(name), m) && !m.cut && !m.broken.Has(name) && !m.mute
}

// unreturned names the machines that are off, fenced or held.
func (u *untidy) unreturned() (names []string) {
	for _, m := range u.machines {
		if !u.isInService(m) || u.isClosed(m.name) || slices.ContainsFunc(u.nodes[m.name].Spec.Taints, func(t v1.Taint) bool { return hold.IsKey(t.Key) }) {
			names = append(names, m.name)
		}
	}
	return names
}

// wantWaitsToEnd runs when nothing fails any more.
func (u *untidy) wantWaitsToEnd() {
	var left []string
	if u.passUntil(waitsEndWithin, func() bool { left = u.unreturned(); return len(left) == 0 && u.allRun() }) {
		u.totals["endedWhole"]++
		return
	}
	var problems []status.Problem
	for _, in := range u.ask().Instances {
		problems = append(problems, in.Problems...)
	}
	if len(left) == 0 {
		u.violated("all nodes are back, but not all pods run: %+v", problems)
	}
	for _, name := range left {
		explains := func(p status.Problem) bool {
			namesAWait := p.Code == status.WaitOverdue || p.Code == status.VolumeKeptOff
			return namesAWait && strings.Contains(p.Message, "node "+name)
		}
		if !slices.ContainsFunc(problems, explains) {
			u.violated("node %s is still off or held, and no problem says why: %+v", name, problems)
		}
	}
	u.totals["endedWithAProblem"]++
}
