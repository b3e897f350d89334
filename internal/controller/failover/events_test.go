package failover

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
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
	for named, shown := range map[string]bool{"": true, "shop": true, "shop shop": true, "bank": false, "shop bank": false, "bank shop": false, "shop-2": false} {
		why := move.Finding{Reason: move.NowhereToGo, Detail: "the details"}.NamingNamespace(strings.Fields(named)...)
		if got := formatReasons(move.Findings{why}, move.Subject{}, "shop"); strings.Contains(got, why.Detail) != shown {
			t.Errorf("a finding about %q became %q", named, got)
		}
	}
}

func TestEventNamesNoPodOfAnotherNamespaceThatIsInTheWay(t *testing.T) {
	w := plantest.New().Add("node n1", "node n2", "volume data", "attached data n1", "pod db-0 on=n1 uses=data", "namespace bank", "pod teller ns=bank on=n2")
	for _, pod := range w.Pods {
		pod.Spec.Containers[0].Ports = []v1.ContainerPort{{HostPort: 80}}
	}

	run(t, w, func(t *testing.T, r *rig) {
		r.health.set(fails("data", "n1"))
		r.wantSent("", time.Second)
		if events := r.events.drain(); len(events) != 1 || strings.Contains(events[0], "teller") || !strings.Contains(events[0], "NowhereToGo") {
			t.Errorf("events %q", events)
		}
	})
}

func TestRemedyInAnEventNamesNoNeighbourOfAnotherNamespace(t *testing.T) {
	teller := &v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "bank", Name: "teller"}}
	veto := move.Veto{Pod: teller, Finding: move.Finding{Reason: move.NeighbourOptedOut, Detail: "pod bank/teller is opted out"}.Naming(teller)}

	for name, c := range map[string]struct {
		why     move.Finding
		subject move.Subject
	}{
		"its veto":         {move.Finding{Reason: move.NoFence}, move.Subject{NodeDeleted: true}.WithVetoes([]move.Veto{veto})},
		"its unsafe drain": {move.Finding{Reason: move.NowhereToGo, Remedy: "drain the node"}, move.Subject{Undrainable: types.NamespacedName{Namespace: "bank", Name: "teller"}}},
	} {
		for namespace, shown := range map[string]bool{"bank": true, "shop": false, "": false} {
			if got := formatReasons(move.Findings{c.why}, c.subject, namespace); strings.Contains(got, "bank/teller") != shown {
				t.Errorf("%s, in namespace %q: %s", name, namespace, got)
			}
		}
	}
}

// Kubernetes stores the events of a VolumeAttachment in the namespace default.
func TestEventOfAnAttachmentNamesNoPod(t *testing.T) {
	if got := formatReasons(move.Findings{move.Finding{Reason: move.OptedOut, Detail: "pod bank/db is opted out"}.NamingNamespace("bank")}, move.Subject{}, ""); strings.Contains(got, "bank") {
		t.Errorf("the event says %q", got)
	}
}
