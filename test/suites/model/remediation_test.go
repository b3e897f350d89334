package model

import (
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// This file plays medik8s' Self Node Remediation with the strategy OutOfServiceTaint, in the order of its source.

const (
	// recipeDuration is how long deploy/recipes/self-node-remediation.yaml lets a node be Unknown.
	recipeDuration = 200 * time.Second
	// assumedRebootedAfter is the operator's shortest wait, with a watchdog of 10 seconds.
	assumedRebootedAfter = 130 * time.Second
)

// remediation is how a version of the operator marks a node before it waits for the reboot.
type remediation struct {
	taint   v1.Taint
	cordons bool
}

var remediations = map[string]remediation{
	"0.10": {taint: v1.Taint{Key: "medik8s.io/remediation", Value: "self-node-remediation", Effect: v1.TaintEffectNoExecute}, cordons: true},
	"0.13": {taint: v1.Taint{Key: "remediation.medik8s.io/self-node-remediation", Effect: v1.TaintEffectNoSchedule}},
}

func (r remediation) markNode(w *world, m *machine) {
	w.taintNode(m, r.taint)
	// The model's taint eviction acts only on a node that is out of service.
	for _, pod := range w.podsOn(m.name) {
		if mustLeave(pod, w.nodes[m.name]) && pod.DeletionTimestamp == nil {
			w.editPod(pod.Name, func(pod *v1.Pod) { markDisrupted(pod); terminate(pod) })
		}
	}
	if r.cordons {
		w.editNode(m.name, cordon)
	}
}

func (r remediation) unmarkNode(w *world, m *machine) {
	if r.cordons {
		w.editNode(m.name, func(node *v1.Node) { node.Spec.Unschedulable = false })
	}
	w.removeTaints(m.name, func(taint v1.Taint) bool { return taint.Key == r.taint.Key })
}

// untaintIfEmpty removes the taint out-of-service from a node that has no attachment and no terminating pod.
func (w *world) untaintIfEmpty(m *machine) {
	for _, attachment := range w.attachments {
		if attachment.Spec.NodeName == m.name {
			return
		}
	}
	if !slices.ContainsFunc(w.podsOn(m.name), func(pod *v1.Pod) bool { return pod.DeletionTimestamp != nil }) {
		w.removeTaints(m.name, isOutOfService)
	}
}

// play unplugs n0, and plugs it in again once its pods have moved. The world checks throughout that each volume has
// one writer.
func (r remediation) play(w *world, duration time.Duration) {
	m := w.machine("n0")
	w.each(w.unplug, m.name)
	w.await("the node is Unknown", 2*time.Minute, func() bool { return nodestate.Reported(w.nodes[m.name]).Unknown() })
	w.run(duration)
	w.do(func() { r.markNode(w, m) })
	w.run(assumedRebootedAfter)
	w.do(func() {
		if w.runsWell("files-0") {
			w.t.Error("the pod without attachments has moved before the node was out of service")
		}
		// The operator's first check follows its taint at once, and so can come before any eviction.
		w.taintNode(m, usersTaint)
		w.untaintIfEmpty(m)
	})
	w.await("all pods run elsewhere", 10*time.Second, func() bool { w.untaintIfEmpty(m); return w.allRun() })
	w.await("the operator removes its taint", 2*gcPeriod, func() bool { w.untaintIfEmpty(m); return !hasOutOfService(w.nodes[m.name]) })

	w.run(2 * time.Minute)
	w.each(w.powerOn, m.name)
	w.awaitReadyNode(m)
	w.do(func() { r.unmarkNode(w, m) })
	w.await("the node is back in service, without a taint", 5*time.Minute, func() bool {
		return w.isWhole() && len(w.nodes[m.name].Spec.Taints) == 0
	})
}

func TestPodsMoveBesideSelfNodeRemediation(t *testing.T) {
	// A stateless pod that terminates would keep the taint on the node, and so hide a duration that is too short.
	withoutStatelessPod := func(w *world) { fakeapi.Delete[v1.Pod](w.api, namespace, "web") }
	for name, c := range map[string]struct {
		setup    setup
		duration time.Duration
	}{
		"no fence":                       {setup{noPower: true}, recipeDuration},
		"no fence, and a short duration": {setup{noPower: true}, time.Minute},
		"detach":                         {setup{noPower: true, detachFence: true}, recipeDuration},
		"only the NFS pod is left":       {setup{noPower: true, detachFence: true, prepare: withoutStatelessPod}, recipeDuration},
		"network":                        {setup{noPower: true, sidecar: true, storageFence: classfence.Network}, recipeDuration},
		"a dead BMC":                     {setup{}, recipeDuration},
	} {
		for version, r := range remediations {
			t.Run(name+"/"+version, func(t *testing.T) {
				play(t, c.setup, func(w *world) { r.play(w, c.duration) })
			})
		}
	}
}
