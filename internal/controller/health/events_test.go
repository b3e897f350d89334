package health

import (
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func TestEventsForTransitions(t *testing.T) {
	everywhere, node := volume.Key{Handle: "vol"}, volume.Key{Handle: "vol", Node: "n1"}
	status := func(key volume.Key, state volume.State, change func(*Status)) Status {
		s := Status{Verdict: volume.Verdict{Key: key, State: state, Reason: "Why", Message: "because"}}
		if change != nil {
			change(&s)
		}
		return s
	}
	confirmed := func(s *Status) { s.Confirmed = true }
	suspect := func(s *Status) { s.Confirmed, s.SuspectUntil = true, t0.Add(time.Minute) }
	reportedHealthy := func(s *Status) { s.Source = volume.SourcePodStatus }
	polled := func(s *Status) { s.Confirmed, s.Source = true, volume.SourceController }
	for _, c := range []struct {
		name   string
		before []Status
		now    Status
		at     time.Time
		want   string // part of the message, "" for no event
		// notReady is a node that uses the volume.
		notReady string
	}{
		{"not confirmed yet", nil, status(node, volume.StateInaccessible, nil), t0, "", ""},
		{"inaccessible from a node", nil, status(node, volume.StateInaccessible, confirmed), t0, "inaccessible from node n1 (Why): because. Pods on this node that use it may be moved", ""},
		{"inaccessible everywhere", nil, status(everywhere, volume.StateInaccessible, confirmed), t0, "inaccessible from every node (Why): because. No pod is moved, since that cannot help. Check the storage system.", ""},
		{"data loss", nil, status(everywhere, volume.StateDataLoss, confirmed), t0, "losing data", ""},
		{"degraded", nil, status(everywhere, volume.StateDegraded, confirmed), t0, "degraded (Why): because. No pod is moved. Check the storage system.", ""},
		{"legacy", nil, status(everywhere, volume.StateDegraded, func(s *Status) {
			s.Confirmed, s.Conditions = true, []volume.Condition{{Kind: volume.Abnormal}}
		}), t0, "does not report what is wrong", ""},
		{"no lease", nil, status(node, volume.StateInaccessible, func(s *Status) { s.Waiting = WaitingForLease }), t0, "does not renew its Lease", ""},
		{"no read", nil, status(node, volume.StateInaccessible, func(s *Status) { s.Waiting = WaitingForRead }), t0, "reading it again from the API server failed", ""},
		{"reported already", []Status{status(node, volume.StateInaccessible, confirmed)}, status(node, volume.StateInaccessible, confirmed), t0, "", ""},
		{"worse now", []Status{status(node, volume.StateDegraded, confirmed)}, status(node, volume.StateInaccessible, confirmed), t0, "inaccessible", ""},
		{"suspect", []Status{status(node, volume.StateInaccessible, confirmed)}, status(node, volume.StateInaccessible, suspect), t0, "", ""},
		{"recovered", []Status{status(node, volume.StateInaccessible, confirmed)}, status(node, volume.StateHealthy, reportedHealthy), t0, "healthy again from node n1", ""},
		{"recovered from every node", []Status{status(everywhere, volume.StateDegraded, polled)}, status(everywhere, volume.StateHealthy, nil), t0, "healthy again", ""},
		{"not reported any more", []Status{status(node, volume.StateDegraded, confirmed)}, status(node, volume.StateHealthy, nil), t0, "no longer reported degraded from node n1, but has not been confirmed healthy.", ""},
		{"recovered unseen", []Status{status(node, volume.StateInaccessible, nil)}, status(node, volume.StateHealthy, nil), t0, "", ""},
		{"suspicion lapsed", []Status{status(node, volume.StateInaccessible, confirmed), status(node, volume.StateInaccessible, suspect)}, status(node, volume.StateHealthy, nil), t0.Add(time.Minute), "no longer suspected", ""},
		{"suspicion cleared", []Status{status(node, volume.StateInaccessible, confirmed), status(node, volume.StateInaccessible, suspect)}, status(node, volume.StateHealthy, reportedHealthy), t0, "healthy again", ""},
		{"of a node that is not Ready", nil, status(everywhere, volume.StateDegraded, confirmed), t0, "Node n1, which uses the volume, is not Ready: check the node first.", "n1"},
	} {
		t.Run(c.name, func(t *testing.T) {
			a, last := &eventReporter{notReady: func(volume.Handle) string { return c.notReady }}, Status{}
			for _, s := range c.before {
				a.eventFor(transition{from: last, to: s}, t0)
				last = s
			}
			n, ok := a.eventFor(transition{from: last, to: c.now}, c.at)
			if ok != (c.want != "") || !strings.Contains(n.message, c.want) {
				t.Fatalf("event %v %+v, want %q", ok, n, c.want)
			}
			wantReason, wantType := EventAbnormal, v1.EventTypeWarning
			if !c.now.Abnormal() {
				wantReason, wantType = EventNormal, v1.EventTypeNormal
				if c.name == "suspicion lapsed" || c.name == "not reported any more" {
					wantReason = EventUnknown
				}
			}
			if ok && (n.reason != wantReason || n.eventType != wantType) {
				t.Fatalf("event %+v, want %s %s", n, wantType, wantReason)
			}
		})
	}
}

func TestEventNamesNodeThatIsNotReady(t *testing.T) {
	run(t, nil, baseObjects(nodeWith("n1", v1.ConditionUnknown)), func(r *fixture) {
		r.driver.reports(true, true, volReading(volume.Degraded, "ReplicaLost"))
		r.waitIntervals(4)
		r.wantEvents("Node n1, which uses the volume, is not Ready: check the node first.")
	})
}

// The event loop makes an event for each failing volume, so an event must not visit all pods.
func TestEventCostDoesNotGrowWithTheNamespace(t *testing.T) {
	const others = 1000
	objects := baseObjects()
	for i := range others {
		objects = append(objects, newPod("other-"+strconv.Itoa(i), "n1", "other-"+strconv.Itoa(i)))
	}
	run(t, nil, objects, func(r *fixture) {
		const calls = 100
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for range calls {
			r.monitor.nodeNotReady("vol")
		}
		runtime.ReadMemStats(&after)
		// A list of all pods takes at least a pointer for each.
		if bytes := (after.TotalAlloc - before.TotalAlloc) / calls; bytes >= 8*others {
			t.Errorf("one event allocates %d bytes among %d pods", bytes, others)
		}
	})
}
