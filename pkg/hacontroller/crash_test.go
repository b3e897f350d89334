package hacontroller

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

var errCrash = errors.New("the process is dead")

// crashAt runs a controller that crashes at the n-th write, before or after the write takes effect,
// and then its successor. It reports whether the crash happened.
func crashAt(t *testing.T, s *fixture, n int, applied, signalAgain bool, opts ...Option) (died bool) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	count := 0
	die := func(string) error {
		count++
		if count >= n {
			died = true
			cancel()
			return errCrash
		}
		return nil
	}
	s.mu.Lock()
	if applied {
		s.after = die
		s.before = func(string) error {
			if died {
				return errCrash // nothing reaches the server any more
			}
			return nil
		}
	} else {
		s.before = die
	}
	s.mu.Unlock()
	failing := make(chan string, 1)
	failing <- "a"
	hac := NewHAController("first", s.client, failing, slices.Concat([]Option{WithEventRecorder(s)}, s.opts, opts)...)
	done := make(chan error, 1)
	go func() { done <- hac.Run(ctx) }()
	synctest.Wait()
	advance(2 * time.Minute)
	cancel()
	<-done
	s.mu.Lock()
	s.before, s.after = nil, nil
	s.mu.Unlock()

	s.start(opts...)
	// In standalone mode a signal after the detach would be about the new attachment.
	if signalAgain && (s.hac.targeter != nil || s.uid(vasGVR, "", "va-a-n1") != "") {
		s.signal("a")
	}
	advance(5 * time.Minute)
	s.stop()
	return died
}

// withStatefulSet recreates each pod and attachment on n2 as soon as it is gone. The replacements must
// never be deleted.
func withStatefulSet(s *fixture) {
	s.gone = func(obj runtime.Object) {
		switch o := obj.(type) {
		case *v1.Pod:
			if strings.HasPrefix(string(o.UID), "uid-") {
				again := aPod(o.Name, "a", "b")
				again.UID, again.Spec.NodeName = "again-"+o.UID, "n2"
				s.client.Add(again)
			}
		case *storagev1.VolumeAttachment:
			if o.Spec.NodeName == node1 {
				s.client.Add(anAttachment(pvOf(o), "n2"))
			}
		}
	}
}

func TestCrashAtEveryWriteOfAFencedOperation(t *testing.T) {
	for _, ready := range []bool{false, true} {
		for _, applied := range []bool{false, true} {
			for n := 1; ; n++ {
				died := false
				name := fmt.Sprintf("ready=%v/applied=%v/write=%d", ready, applied, n)
				runCase(t, name, func(t *testing.T) {
					s := newFixture(t, aNode(ready), []string{"a", "b"}, aPod("p", "a", "b"), aPod("q", "b"))
					withStatefulSet(s)
					died = crashAt(t, s, n, applied, true, WithFencer(s.fencer))
					checkFinished(t, s)
				})
				if t.Failed() || !died {
					break
				}
				if n > 50 {
					t.Fatal("the operation does not end")
				}
			}
		}
	}
}

func TestCrashAtEveryWriteWithoutAttachments(t *testing.T) {
	for _, applied := range []bool{false, true} {
		for n := 1; n <= 3; n++ {
			runCase(t, fmt.Sprintf("applied=%v/write=%d", applied, n), func(t *testing.T) {
				s := unattachedFixture(t, aNode(false, shutDown))
				s.gone = func(runtime.Object) {
					again := aPod("p", "a")
					again.UID, again.Spec.NodeName = "again", "n2"
					s.client.Add(again)
				}
				if !crashAt(t, s, n, applied, true) {
					t.Error("there is no such write")
				}
				// Its controller replaces a Failed pod, whose deletion does not wait for the kubelet.
				if pod := fakeapi.Get[v1.Pod](s.client, "ns", "p"); (pod.UID == "again") == (pod.Status.Phase == v1.PodFailed) {
					t.Errorf("pod %s is %s, want the old one Failed or the new one untouched; writes: %q", pod.UID, pod.Status.Phase, s.log())
				}
			})
		}
	}
}

// checkFinished checks that the old pods and attachments are gone, each deleted
// once at most, and the new ones untouched.
func checkFinished(t *testing.T, s *fixture) {
	t.Helper()
	for _, name := range []string{"p", "q"} {
		if got := s.uid(podsGVR, "ns", name); string(got) != "again-uid-"+name {
			t.Errorf("pod %s is %q, want the replacement; writes:\n%s", name, got, strings.Join(s.log(), "\n"))
		}
		if n := s.writeCount("delete pods " + name + " uid-"); n > 1 {
			t.Errorf("pod %s deleted %d times", name, n)
		}
		s.wantWrites(0, "delete pods "+name+" again")
	}
	for _, pv := range []string{"a", "b"} {
		s.exists("va-"+pv+"-n1", false)
		s.exists("va-"+pv+"-n2", true)
	}
}

// After the record a successor resumes without a signal. Before the record it does nothing.
func TestCrashWithoutASecondSignal(t *testing.T) {
	for n := 1; n <= 12; n++ {
		runCase(t, fmt.Sprintf("write=%d", n), func(t *testing.T) {
			s := newFixture(t, aNode(false), []string{"a", "b"}, aPod("p", "a", "b"), aPod("q", "b"))
			withStatefulSet(s)
			crashAt(t, s, n, true, false, WithFencer(s.fencer))
			if s.writeCount("patch volumeattachments") > 0 {
				checkFinished(t, s)
				return
			}
			s.wantWrites(0, "delete", "fence")
		})
	}
}

func TestCrashStandalone(t *testing.T) {
	for _, applied := range []bool{false, true} {
		for n := 1; n <= 3; n++ {
			runCase(t, fmt.Sprintf("applied=%v/write=%d", applied, n), func(t *testing.T) {
				s := newFixture(t, nil, []string{"a", "b"}, aPod("p", "a", "b"))
				withStatefulSet(s)
				s.opts = nil
				crashAt(t, s, n, applied, true)
				s.wantWrites(0, "delete pods p again")
				s.exists("va-a-n1", false)
				s.exists("va-b-n1", true)
			})
		}
	}
}

func TestOperationResumesARecordOnItsOwn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inUse := func(n *v1.Node) {
			n.Status.VolumesInUse = []v1.UniqueVolumeName{volume.UniqueName(driver, "h-a"), volume.UniqueName(driver, "h-b")}
		}
		s := newFixture(t, aNode(true, inUse), []string{"a", "b"}, aPod("p", "a", "b"))
		rec := volume.FenceRecord{Node: node1, BootID: "boot-1", Targets: s.targets.byPV["a"], Reason: "because"}
		value, err := rec.Encode()
		if err != nil {
			t.Fatal(err)
		}
		fakeapi.Edit(s.client, "", "va-b-n1", func(va *storagev1.VolumeAttachment) {
			va.Annotations = map[string]string{volume.AnnotationFenced: value}
		})
		s.targets.withdraw("a")
		s.targets.withdraw("b")
		s.start(WithFencer(s.fencer))
		synctest.Wait()
		s.stop()
		for _, name := range []string{"p", "va-a-n1", "va-b-n1"} {
			s.exists(name, false)
		}
		if len(s.fencer.fenced) != 2 || !hold.Of(s.node(), driver).CoversAsFenced([]string{"a", "b"}) {
			t.Errorf("fenced %q, node %+v", s.fencer.fenced, s.node())
		}
	})
}

func TestOperationShowsARecordThatItCannotRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
		fakeapi.Edit(s.client, "", "va-a-n1", func(va *storagev1.VolumeAttachment) {
			va.Annotations = map[string]string{volume.AnnotationFenced: "{"}
		})
		s.failover()
		advance(25 * time.Minute)
		s.stop()
		s.wantWrites(0, "delete", "fence")
		s.wantEvents(1, "FailoverRefused va-a-n1 ")
	})
}

func TestOperationRecordWithoutAFencerIsShown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
		fakeapi.Edit(s.client, "", "va-a-n1", withRecord(t, s.targets.byPV["a"]...))
		s.start()
		advance(25 * time.Minute)
		s.stop()
		s.wrote()
		s.wantEvents(1, "FailoverRefused p ")
	})
}

// The attach/detach controller makes an attachment anew while the pod is there.
func TestOperationLeavesTheReplacementAttachmentAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
		s.gone = func(obj runtime.Object) {
			if va, ok := obj.(*storagev1.VolumeAttachment); ok && va.UID == "uid-va-a-n1" {
				again := anAttachment("a", node1)
				again.UID = "uid-again"
				s.client.Add(again)
			}
		}
		s.failover()
		advance(time.Hour)
		s.stop()
		s.exists("p", false)
		if got := s.uid(vasGVR, "", "va-a-n1"); got != "uid-again" {
			t.Errorf("the new attachment is %q", got)
		}
	})
}
