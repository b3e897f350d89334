package hacontroller

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Until the Node's status drops the volume, Kubernetes attaches it nowhere else: the
// move is not done, and what takes too long has an event, once.
func TestDoneWhenTheNodeDropsTheVolume_B7(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false, func(n *v1.Node) {
			n.Status.VolumesAttached = []v1.AttachedVolume{{Name: "other"}, {Name: volume.UniqueName(driver, "h-a")}}
		}), []string{"a"}, aPod("p", "a"))
		s.failover()
		s.targets.withdraw("a")
		advance(stillReportedAfter - time.Second)
		s.exists("va-a-n1", false)
		s.wantEvents(0, "FailoverDone", "FailoverStillReported")
		advance(time.Hour)
		s.wantEvents(0, "FailoverDone")
		s.wantEvents(1, "FailoverStillReported n1 ")
		s.editNode(func(n *v1.Node) { n.Status.VolumesAttached = n.Status.VolumesAttached[:1] })
		synctest.Wait()
		s.stop()
		s.wantEvents(1, "FailoverDone n1 ")
	})
}

// The pod comes back to the node, which has the volume attached again.
func TestAttachedThereAnewIsDone_B7(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(true, func(n *v1.Node) {
			n.Status.VolumesAttached = []v1.AttachedVolume{{Name: volume.UniqueName(driver, "h-a")}}
		}), []string{"a"}, aPod("p", "a"))
		s.failover()
		s.remove(podsGVR, "ns", "p")
		s.targets.withdraw("a")
		s.remove(vasGVR, "", "va-a-n1")
		again := anAttachment("a", node1)
		again.UID = "uid-again"
		s.client.Add(again)
		advance(time.Hour)
		s.stop()
		s.wantEvents(1, "FailoverDone n1 ")
		s.wantEvents(0, "FailoverStillReported")
	})
}

// traced runs a controller with a tracer, and returns the spans that ended.
func traced(t *testing.T, s *fixture, what func()) []sdktrace.ReadOnlySpan {
	t.Helper()
	recorder := tracetest.NewSpanRecorder()
	tracer := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(recorder)).Tracer("test")
	s.start(WithFencer(s.fencer), WithTracer(tracer))
	what()
	s.stop()
	if begun, ended := len(recorder.Started()), len(recorder.Ended()); begun != ended {
		t.Errorf("%d spans begun, %d ended", begun, ended)
	}
	return recorder.Ended()
}

func TestOneSpanForAFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a", "b"}, aPod("p", "a", "b"))
		var signalled time.Time
		spans := traced(t, s, func() {
			signalled = time.Now()
			s.signal("a")
		})
		if len(spans) != 1 {
			t.Fatalf("%d spans", len(spans))
		}
		span := spans[0]
		if !span.StartTime().Equal(signalled) || span.EndTime().Before(signalled) || span.Status().Code != codes.Unset {
			t.Errorf("from %v to %v, status %v", span.StartTime(), span.EndTime(), span.Status())
		}
		var steps []string
		for _, e := range span.Events() {
			steps = append(steps, e.Name)
		}
		if diff := cmp.Diff(s.steps, steps); diff != "" || !slices.Contains(steps, MilestoneDone) {
			t.Errorf("events (-steps +span):\n%s", diff)
		}
		for _, a := range span.Attributes() {
			if string(a.Key) == "k8s.persistentvolumes" && !slices.Equal(a.Value.AsStringSlice(), []string{"a", "b"}) {
				t.Errorf("volumes %v", a.Value)
			}
		}
	})
}

func TestSpanOfAnUnfinishedOperation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(true), []string{"a"}, aPod("p", "a"))
		spans := traced(t, s, func() { s.signal("a") })
		if len(spans) != 1 || spans[0].Status().Code != codes.Error || spans[0].Status().Description == "" {
			t.Fatalf("spans %v", spans)
		}
	})
}

func TestNoSpanOfARefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(true), []string{"a"}, aPod("p", "a"))
		s.targets.byPV["a"] = nil
		if spans := traced(t, s, func() { s.signal("a") }); len(spans) != 0 {
			t.Errorf("spans %v", spans)
		}
	})
}

// A fence ends in its own goroutine. No reconcile may overtake the report of its milestone.
func TestFencedIsReportedBeforeTheNextStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
		reported := make(chan struct{})
		s.start(WithFencer(s.fencer), WithObserver(func(e StepEvent) {
			if e.Step == MilestoneFenced {
				<-reported
			}
		}))
		s.signal("a")
		advance(time.Minute)
		s.exists("va-a-n1", true)
		close(reported)
		advance(time.Second)
		s.exists("va-a-n1", false)
		s.stop()
	})
}

func TestFailoverDoneNamesTheDestinationButNoPodOrClaim(t *testing.T) {
	for node, want := range map[string]string{"n2": "Moved 1 pod with 1 claim to node n2", "": "Moved 1 pod with 1 claim"} {
		synctest.Test(t, func(t *testing.T) {
			s := newFixture(t, aNode(false, reports("h-a")), []string{"a"}, aPod("p", "a"))
			s.failover()
			next := aPod("p", "a")
			next.UID, next.Spec.NodeName, next.Status.Phase = "uid-next", node, v1.PodPending
			s.client.Add(next)
			synctest.Wait()
			s.editNode(reports())
			advance(time.Second)
			s.wantMessage("FailoverDone n1", want)
		})
	}
}
