package failover

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"k8s.io/klog/v2"
	"k8s.io/klog/v2/ktesting"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/plantest"
)

func TestSuccessorOfAForceDeletedPodIsToldWhyItWaits(t *testing.T) {
	for _, fence := range []string{"detach", "none"} {
		w := plantest.Cluster("policy fence="+fence, "pod db-0 on=n2 uses=data uid=successor phase=Pending")
		run(t, w, func(t *testing.T, r *rig) {
			v := fails("data", "n1")
			v.Confirmed, v.SuspectUntil = false, time.Now().Add(10*time.Minute)
			r.health.set(v)
			r.wantSent("", 45*time.Second)
			events := r.events.drain()
			if !slices.ContainsFunc(events, func(e string) bool {
				return strings.HasPrefix(e, "Pod/db-0 Warning FailoverDelayed") && strings.Contains(e, "deleted before the failure was confirmed")
			}) {
				t.Errorf("fence %s: events %q", fence, events)
			}
		})
	}
}

func TestPodThatStaysBehindIsToldWhy(t *testing.T) {
	run(t, plantest.Dead("volume data modes=RWX", "pod agent on=n1 uses=data:ro owner=DaemonSet/d"), func(_ *testing.T, r *rig) {
		r.health.set(fails("data", "n1"))
		r.wantSent("data", time.Second)
		r.wantEvents("Pod/agent Warning FailoverRefused: DaemonSetPod: pod default/agent")
	})
}

// That web has nowhere to go is found only after the answer about agent's first volume.
func TestEveryPodThatStaysHasAnEvent(t *testing.T) {
	w := plantest.New("node n1 not-ready", "node n2", "volume a", "volume b modes=RWX", "attached a n1", "attached b n1",
		"pod agent on=n1 uses=a,b owner=DaemonSet/d", "pod web on=n1 uses=b owner=ReplicaSet/web selector=kubernetes.io/hostname=n1")
	run(t, w, func(_ *testing.T, r *rig) {
		r.health.set(fails("a", "n1"), fails("b", "n1"))
		r.wantSent("", time.Second)
		r.wantEvents("Pod/agent Warning FailoverRefused: DaemonSetPod", "Pod/web Warning FailoverRefused: NowhereToGo")
	})
}

func TestExplainHasEveryAnswerAboutThePodsVolumes(t *testing.T) {
	unconfirmed, degraded := fails("data", "n1"), fails("data", "n1")
	unconfirmed.Confirmed, degraded.State = false, volume.StateDegraded
	for want, v := range map[move.Reason]volume.Verdict{move.Unconfirmed: unconfirmed, move.Degraded: degraded, move.MoveCannotHelp: fails("data", "")} {
		run(t, plantest.Cluster("volume b", "pod b-0 on=n1 uses=b"), func(t *testing.T, r *rig) {
			r.health.set(v)
			r.awaitReconcile()
			if answers, err := r.c.Explain("default", "db-0"); err != nil || len(answers) != 1 || answers[0].Reasons[0].Code != want {
				t.Errorf("answers %+v, error %v, want %s", answers, err, want)
			}
			if answers, err := r.c.Explain("default", "b-0"); err != nil || len(answers) > 0 {
				t.Errorf("answers about a healthy pod %+v, error %v", answers, err)
			}
		})
	}
}

func TestLogNamesThePodAndTheClaim(t *testing.T) {
	run(t, plantest.Cluster(), func(t *testing.T, r *rig) {
		logger := ktesting.NewLogger(t, ktesting.NewConfig(ktesting.BufferLogs(true)))
		r.c.logVolumes(klog.NewContext(t.Context(), logger), plantest.Base().Decide().Plan)
		log := logger.GetSink().(ktesting.Underlier).GetBuffer().String()
		if !strings.Contains(log, "default/db-0") || !strings.Contains(log, "default/data") {
			t.Errorf("log: %s", log)
		}
	})
}

func TestEventNamesNothingOfAnotherNamespace(t *testing.T) {
	w := plantest.Dead("policy fence=network", "namespace bank", "volume ledger ns=bank"+plantest.OptOut, "attached ledger n1", "pod teller ns=bank on=n1 uses=ledger")
	run(t, w, func(t *testing.T, r *rig) {
		r.health.set(fails("data", "n1"), fails("ledger", "n1"))
		r.wantSent("", time.Second)
		events := r.events.drain()
		if slices.Sort(events); len(events) != 2 {
			t.Fatalf("events %q", events)
		}
		if e := events[0]; regexp.MustCompile("bank|teller|ledger").MatchString(e) || !strings.Contains(e, "NeighbourOptedOut: the fence would cut off another pod") {
			t.Errorf("the neighbour's event is %q", e)
		}
		if e := events[1]; !strings.Contains(e, "on claim ledger") {
			t.Errorf("the event of the pod that has opted out is %q", e)
		}
	})
}

func TestEventKeepsTheDetailsOfItsOwnNamespace(t *testing.T) {
	for message, shown := range map[string]bool{
		"pod shop/db has ha-sidecar.io/failover=x": true,
		"dial tcp: i/o timeout":                    true,
		"no other node can take pod shop/db: n2 has host port 80 taken by pod bank/db": false,
		"no other node can take pod shop/db with bank/db: n2 is cordoned":              false,
		"there is no Namespace bank, which may opt out":                                false,
		"the claim shop-2/data does not exist":                                         false,
	} {
		if got := formatReasons(move.Findings{{Reason: move.NowhereToGo, Detail: message}}, move.Subject{}, "shop"); strings.Contains(got, message) != shown {
			t.Errorf("%q became %q", message, got)
		}
	}
}

// Kubernetes stores the events of a VolumeAttachment in the namespace default.
func TestEventOfAnAttachmentNamesNoPod(t *testing.T) {
	if got := formatReasons(move.Findings{{Reason: move.OptedOut, Detail: "pod bank/db is opted out"}}, move.Subject{}, ""); strings.Contains(got, "bank") {
		t.Errorf("the event says %q", got)
	}
}
