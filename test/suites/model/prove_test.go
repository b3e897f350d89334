package model

import (
	"context"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestProof(t *testing.T) {
	const node = "n4"
	setDevice := func(d func(*world) deviceFunc) func(*world) { return func(w *world) { w.devices[node] = d(w) } }
	// afterOff runs f when the device has been asked to switch off.
	afterOff := func(f func(*world, *machine)) func(*world) {
		return setDevice(func(w *world) deviceFunc {
			d := w.wiredTo(node)
			return func(ctx context.Context, a action) error {
				if a == actionOff {
					defer w.do(func() { f(w, w.machine(node)) })
				}
				return d(ctx, a)
			}
		})
	}
	offAndOn := []string{"off n4", "on n4"}
	for name, tc := range map[string]struct {
		setup setup
		// interrupt ends the context after so long.
		interrupt time.Duration
		want      string
		calls     []string
	}{
		"one device":  {calls: offAndOn},
		"two devices": {setup: setup{file: twoDevices}, calls: append(offAndOn, "off pdu-n4", "on pdu-n4")},

		"no Node":       {setup: setup{prepare: func(w *world) { w.machine(node).cut = true; w.deleteNode(w.machine(node)) }}, want: "not found"},
		"no device":     {setup: setup{file: "devices: []"}, want: "no entry"},
		"shared device": {setup: setup{prepare: func(w *world) { w.editNode("n1", func(n *v1.Node) { n.Spec.ProviderID = "test://" + node }) }}, want: "same power device"},
		"control plane": {setup: setup{prepare: func(w *world) {
			w.editNode(node, func(n *v1.Node) { n.Labels = map[string]string{"node-role.kubernetes.io/control-plane": ""} })
		}}, want: "control-plane"},
		"a storage daemon on disks that a stop erases": {setup: setup{
			file:    strings.ReplaceAll(oneDevice, "agent:", "localDisks: erased, agent:"),
			prepare: func(w *world) { w.editPod("daemon", optOut) },
		}, want: "has opted out"},
		"own node":     {setup: setup{ownNode: node}, want: "could not switch it on again"},
		"not cordoned": {setup: setup{prepare: func(w *world) { w.editNode(node, func(n *v1.Node) { n.Spec.Unschedulable = false }) }}, want: "not cordoned"},
		"not drained":  {setup: setup{prepare: func(w *world) { w.api.Add(newPod("left", node, "ReplicaSet")) }}, want: "still has pod ns/left"},
		"silent":       {setup: setup{prepare: func(w *world) { w.machine(node).cut = true }}, want: "would prove nothing"},
		"reads off":    {setup: setup{prepare: setDevice(func(*world) deviceFunc { return readsOff })}, want: "names another machine"},
		"unreachable":  {setup: setup{prepare: setDevice(func(*world) deviceFunc { return hangs })}, want: "no answer"},

		"another machine": {setup: setup{prepare: setDevice(func(w *world) deviceFunc { return w.wiredTo("n1") })}, want: "ANOTHER machine", calls: offAndOn},
		"off fails":       {setup: setup{prepare: setDevice(func(w *world) deviceFunc { return failsOnce(actionOff, w.wiredTo(node)) })}, want: "no answer", calls: offAndOn},
		"on fails":        {setup: setup{prepare: setDevice(func(w *world) deviceFunc { return failsOnce(actionOn, w.wiredTo(node)) })}, want: "start it yourself", calls: offAndOn},
		"suspended":       {setup: setup{prepare: afterOff(func(_ *world, m *machine) { m.boots-- })}, want: "same boot ID", calls: offAndOn},
		"does not boot":   {setup: setup{prepare: afterOff(func(_ *world, m *machine) { m.bootTime = time.Hour })}, want: "to boot", calls: offAndOn},
		"API outage":      {setup: setup{prepare: afterOff(func(w *world, _ *machine) { w.setAPIDown(true) })}, want: errCut.Error(), calls: offAndOn},
		"the machine had an API server": {setup: setup{prepare: afterOff(func(w *world, _ *machine) {
			w.setAPIDown(true)
			time.AfterFunc(20*time.Second, func() { w.do(func() { w.setAPIDown(false) }) })
		})}, calls: offAndOn},
		"interrupted": {interrupt: 30 * time.Second, want: "deadline", calls: offAndOn},
	} {
		t.Run(name, func(t *testing.T) {
			s := tc.setup
			s.idle, s.prepare = true, func(w *world) {
				w.editNode(node, cordon)
				fakeapi.Delete[v1.Pod](w.api, namespace, "db-4")
				w.editPod("daemon", func(pod *v1.Pod) { pod.Spec.NodeName = node })
				if tc.setup.prepare != nil {
					tc.setup.prepare(w)
				}
			}
			play(t, s, func(w *world) {
				out, err := w.prove(node, tc.interrupt)
				if passed := strings.Contains(out, "Passed"); passed != (tc.want == "") || passed != (err == nil) || !passed && !strings.Contains(err.Error(), tc.want) {
					t.Errorf("error %v, want %q, after\n%s", err, tc.want, out)
				}
				w.wantSwitched(tc.calls...)
			})
		})
	}
}

func TestDryRunOfAProofNeedsNoDrainAndSwitchesNothing(t *testing.T) {
	isControlPlane := func(n *v1.Node) { n.Labels = map[string]string{"node-role.kubernetes.io/control-plane": ""} }
	play(t, setup{idle: true, prepare: func(w *world) { w.editNode("n3", isControlPlane) }}, func(w *world) {
		for node, isRefused := range map[string]bool{"n3": true, "n4": false} {
			if out, err := w.command(0, "power", "test", node, "--dry-run", "--power-config="+w.path); (err != nil) != isRefused {
				t.Errorf("the dry run for %s has returned %v, after\n%s", node, err, out)
			}
		}
		w.wantSwitched()
	})
}

func TestProofSparesTheDataOfAPodThatTheDrainHasEvicted(t *testing.T) {
	const node = "n4"
	excludeNode := func(pod *v1.Pod) {
		term := v1.NodeSelectorTerm{MatchFields: []v1.NodeSelectorRequirement{{Key: "metadata.name", Operator: v1.NodeSelectorOpNotIn, Values: []string{node}}}}
		required := &v1.NodeSelector{NodeSelectorTerms: []v1.NodeSelectorTerm{term}}
		pod.Spec.Affinity = &v1.Affinity{NodeAffinity: &v1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: required}}
	}
	for name, tc := range map[string]struct {
		localDisks string
		edit       func(*v1.Pod)
		refused    bool
	}{
		"it selects the node":      {"erased", func(*v1.Pod) {}, true},
		"its affinity excludes it": {"erased", excludeNode, false},
		"it selects another node":  {"erased", func(pod *v1.Pod) { pod.Spec.NodeSelector[v1.LabelHostname] = "gone" }, false},
		"it has no hostPath":       {"erased", func(pod *v1.Pod) { pod.Spec.Volumes = nil }, false},
		"it has not opted out":     {"erased", func(pod *v1.Pod) { pod.Annotations = nil }, false},
		"the disks survive a stop": {"kept", func(*v1.Pod) {}, false},
		"the disks are expendable": {"expendable", func(*v1.Pod) {}, false},
	} {
		t.Run(name, func(t *testing.T) {
			drain := func(w *world) {
				w.editNode(node, func(n *v1.Node) { n.Labels = map[string]string{v1.LabelHostname: node} })
				w.editNode(node, cordon)
				fakeapi.Delete[v1.Pod](w.api, namespace, "db-4")
				osd := newPod("osd", "", "ReplicaSet")
				osd.Spec.NodeSelector, osd.Status = map[string]string{v1.LabelHostname: node}, v1.PodStatus{Phase: v1.PodPending}
				osd.Spec.Volumes = []v1.Volume{{Name: "data", VolumeSource: v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{Path: "/var/lib/rook"}}}}
				optOut(osd)
				tc.edit(osd)
				w.api.Add(osd)
			}
			file := strings.ReplaceAll(oneDevice, "agent:", "localDisks: "+tc.localDisks+", agent:")
			play(t, setup{idle: true, file: file, prepare: drain}, func(w *world) {
				_, err := w.prove(node, 0)
				if !tc.refused {
					w.wantSwitched("off n4", "on n4")
					return
				}
				if w.wantSwitched(); err == nil || !strings.Contains(err.Error(), "pod ns/osd has opted out") {
					t.Errorf("the error is %v", err)
				}
			})
		})
	}
}

func (w *world) prove(node string, interrupt time.Duration) (output string, err error) {
	return w.command(interrupt, "power", "test", node, "--power-config="+w.path)
}
