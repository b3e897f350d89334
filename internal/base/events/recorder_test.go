package events

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/goleak"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/record"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestEventsAreDelivered(t *testing.T) {
	client := fake.NewClientset()
	created := make(chan *v1.Event, 10)
	client.PrependReactor("create", "events", func(a clienttesting.Action) (bool, runtime.Object, error) {
		e := a.(clienttesting.CreateAction).GetObject().(*v1.Event)
		created <- e
		return true, e, nil
	})
	r := New(t.Context(), client, "ha-sidecar d")
	defer r.Shutdown()
	r.Eventf(&v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: "b", UID: "u"}}, v1.EventTypeWarning, "Why", "because %d", 1)
	e := <-created
	if e.Source.Component != "ha-sidecar d" || e.InvolvedObject.Name != "b" || e.Reason != "Why" || e.Message != "because 1" {
		t.Errorf("event %+v", e)
	}
}

// A flapping object must not flood the API server.
func TestEventsOfOneObjectAreLimited(t *testing.T) {
	client := fake.NewClientset()
	var writes atomic.Int32
	marker := make(chan struct{})
	react := func(a clienttesting.Action) (bool, runtime.Object, error) {
		if a.GetNamespace() == "marker" {
			close(marker)
			return false, nil, nil
		}
		writes.Add(1)
		return false, nil, nil
	}
	client.PrependReactor("create", "events", react)
	client.PrependReactor("patch", "events", react)
	r := New(t.Context(), client, "c")
	defer r.Shutdown()
	pod := &v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: "b", UID: "u"}}
	for range 10 * burstPerObject {
		r.Event(pod, v1.EventTypeNormal, "Flaps", "again")
	}
	r.Event(&v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "marker", Name: "m", UID: "m"}}, v1.EventTypeNormal, "R", "m")
	<-marker
	if n := writes.Load(); n == 0 || n > burstPerObject+1 {
		t.Errorf("%d writes for one object, want at most %d", n, burstPerObject)
	}
}

// An API server that hangs must not keep the work waiting.
func TestRecordingNeverBlocks(t *testing.T) {
	client := fake.NewClientset()
	hang := make(chan struct{})
	client.PrependReactor("*", "events", func(clienttesting.Action) (bool, runtime.Object, error) {
		<-hang
		return true, nil, context.Canceled
	})
	ctx, cancel := context.WithCancel(t.Context())
	r := New(ctx, client, "c")
	done := make(chan struct{})
	go func() {
		defer close(done)
		for range 5000 {
			r.Event(&v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: "b"}}, v1.EventTypeNormal, "R", "m")
		}
	}()
	select {
	case <-done:
	case <-time.After(30 * time.Second):
		t.Error("recording blocked")
	}
	cancel()
	close(hang)
	r.Shutdown()
}

func TestRouteSplitsByReason(t *testing.T) {
	normal, bulk := record.NewFakeRecorder(9), record.NewFakeRecorder(9)
	r := Route(normal, bulk, "Done")
	r.Event(&v1.Pod{}, v1.EventTypeNormal, "Done", "1")
	r.Eventf(&v1.Pod{}, v1.EventTypeNormal, "Done", "%d", 2)
	r.AnnotatedEventf(&v1.Pod{}, nil, v1.EventTypeNormal, "Done", "%d", 3)
	r.Event(&v1.Pod{}, v1.EventTypeWarning, "Failed", "4")
	r.Eventf(&v1.Pod{}, v1.EventTypeWarning, "Failed", "%d", 5)
	r.AnnotatedEventf(&v1.Pod{}, nil, v1.EventTypeWarning, "Failed", "%d", 6)
	for _, c := range []struct {
		recorder *record.FakeRecorder
		want     []string
	}{{bulk, []string{"Normal Done 1", "Normal Done 2", "Normal Done 3"}}, {normal, []string{"Warning Failed 4", "Warning Failed 5", "Warning Failed 6"}}} {
		close(c.recorder.Events)
		var got []string
		for e := range c.recorder.Events {
			got = append(got, e)
		}
		if diff := cmp.Diff(c.want, got); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
	}
}

func TestLongMessagesAreCut(t *testing.T) {
	sink, long := record.NewFakeRecorder(3), strings.Repeat("x", 250_000)
	r := &Recorder{EventRecorder: sink}
	r.Event(&v1.Pod{}, v1.EventTypeNormal, "R", long)
	r.Eventf(&v1.Pod{}, v1.EventTypeNormal, "R", "%s", long)
	r.AnnotatedEventf(&v1.Pod{}, nil, v1.EventTypeNormal, "R", "%s", long)
	for i := range 3 {
		if message := strings.TrimPrefix(<-sink.Events, "Normal R "); len(message) != 4096 {
			t.Errorf("message %d has %d bytes", i, len(message))
		}
	}
}
