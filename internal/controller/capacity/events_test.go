package capacity

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/tools/record"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// eventLog records events as "type reason apiVersion kind/namespace/name(uid): message".
type eventLog struct {
	mu     sync.Mutex
	events []string
}

func (h *eventLog) Event(object runtime.Object, eventtype, reason, message string) {
	ref, ok := object.(*v1.ObjectReference)
	if !ok {
		panic(fmt.Sprintf("an event on %T", object))
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.events = append(h.events, fmt.Sprintf("%s %s %s %s/%s/%s(%s): %s", eventtype, reason, ref.APIVersion, ref.Kind, ref.Namespace, ref.Name, ref.UID, message))
}

func (h *eventLog) Eventf(object runtime.Object, eventtype, reason, format string, args ...any) {
	h.Event(object, eventtype, reason, fmt.Sprintf(format, args...))
}

func (h *eventLog) AnnotatedEventf(object runtime.Object, _ map[string]string, eventtype, reason, format string, args ...any) {
	h.Eventf(object, eventtype, reason, format, args...)
}

// recordEvents gives the fixture's controllers a Reporter.
func (r *fixture) recordEvents(owner *metav1.OwnerReference) *eventLog {
	h := &eventLog{}
	r.tune = func(cfg *Config) {
		cfg.Owner = owner
		reporter, err := NewReporter(*cfg, h)
		if err != nil {
			r.t.Fatal(err)
		}
		cfg.Report = reporter.Report
	}
	return h
}

// wantEvents checks the events since the last call, each against a prefix and a substring.
func (r *fixture) wantEvents(h *eventLog, want ...[2]string) {
	r.t.Helper()
	h.mu.Lock()
	got := h.events
	h.events = nil
	h.mu.Unlock()
	if len(got) != len(want) {
		r.t.Fatalf("events\n%s\nwant %q", strings.Join(got, "\n"), want)
	}
	for i, w := range want {
		if !strings.HasPrefix(got[i], w[0]) || !strings.Contains(got[i], w[1]) {
			r.t.Errorf("event %d is %q, want one that begins with %q and contains %q", i, got[i], w[0], w[1])
		}
	}
}

const (
	ownerWarned  = "Warning CapacityRefused apps/v1 Deployment/storage/csi(csi-uid): "
	ownerCleared = "Normal CapacityAllowed apps/v1 Deployment/storage/csi(csi-uid): "
	grantIt      = "grant get, list, watch, create, update, patch and delete to this service account by a Role"
)

func deployment() *metav1.OwnerReference {
	return &metav1.OwnerReference{APIVersion: "apps/v1", Kind: "Deployment", Name: "csi", UID: "csi-uid"}
}

// While the owner cannot be read, the classes get the event and nothing is written.
func TestTheOwnerIsAwaited(t *testing.T) {
	bubble(t, func(r *fixture) {
		h := r.recordEvents(nil)
		var granted atomic.Bool
		recordEvents := r.tune
		r.tune = func(cfg *Config) {
			recordEvents(cfg)
			cfg.AwaitOwner = func(context.Context) (*metav1.OwnerReference, error) {
				if !granted.Load() {
					return nil, errors.New("may not get pods")
				}
				return deployment(), nil
			}
		}
		r.segments.set(nil, "zone=a")
		r.class("c", nil)
		r.start()
		r.advance(20 * time.Minute)
		r.wantEvents(h, [2]string{"Warning CapacityRefused storage.k8s.io/v1 StorageClass//c", "may not get pods"})
		r.expect()
		granted.Store(true)
		r.advance(10 * time.Minute)
		r.wantEvents(h, [2]string{"Normal CapacityAllowed storage.k8s.io/v1 StorageClass//c", "again"})
		r.expect("zone=a c 0")
		if owners := r.objects()[0].OwnerReferences; len(owners) != 1 || owners[0].UID != "csi-uid" {
			t.Errorf("owners %v", owners)
		}
	})
}

// The owner gets one event for each new refusal, and one when all have cleared.
func TestOwnerGetsOneEventPerRefusal(t *testing.T) {
	withItems(t, "zone=a zone=b", func(r *fixture) {
		h := r.recordEvents(deployment())
		r.setFault(refuse(forbidden(), "create"))
		r.start()
		r.advance(20 * time.Minute)
		r.wantEvents(h, [2]string{ownerWarned, "may not create csistoragecapacities of storage.k8s.io in namespace storage: " + grantIt})

		r.setFault(refuse(forbidden(), "create", "delete"))
		r.add(object("zone=gone", "c", driverName, ManagedByCentral))
		r.advance(10 * time.Minute)
		r.wantEvents(h, [2]string{ownerWarned, "may not delete"})

		// Granting one of two verbs causes no event.
		r.setFault(refuse(forbidden(), "delete"))
		r.advance(10 * time.Minute)
		r.wantEvents(h)
		r.expect("zone=a c 0", "zone=b c 0", "zone=gone c 1")

		r.setFault(nil)
		r.advance(10 * time.Minute)
		r.wantEvents(h, [2]string{ownerCleared, "Publishing storage capacity again"})
		r.expect("zone=a c 0", "zone=b c 0")

		r.setFault(refuse(forbidden(), "patch"))
		r.driver.set(func(d *fakeDriver) { d.available["zone=a"] = 5 })
		r.advance(10 * time.Minute)
		r.wantEvents(h, [2]string{ownerWarned, "may not patch"})
	})
}

// New classes get the warning too, and deleted ones get no further event.
func TestClassesGetEventsWithoutAnOwner(t *testing.T) {
	bubble(t, func(r *fixture) {
		warned := func(class string) string {
			return fmt.Sprintf("Warning CapacityRefused storage.k8s.io/v1 StorageClass//%s(class-%s): ", class, class)
		}
		cleared := func(class string) string {
			return fmt.Sprintf("Normal CapacityAllowed storage.k8s.io/v1 StorageClass//%s(class-%s): ", class, class)
		}
		h := r.recordEvents(nil)
		r.segments.set(nil, "zone=a")
		r.class("b", nil)
		r.class("a", nil)
		r.class("immediate", func(c *storagev1.StorageClass) { c.VolumeBindingMode = nil })
		r.class("foreign", func(c *storagev1.StorageClass) { c.Provisioner = "other.example.com" })
		r.setFault(refuse(forbidden(), "list"))
		r.start()
		r.advance(20 * time.Minute)
		// The refusal may precede the classes, which arrive in any order.
		h.mu.Lock()
		slices.Sort(h.events)
		h.mu.Unlock()
		r.wantEvents(h, [2]string{warned("a"), "may not list csistoragecapacities"}, [2]string{warned("b"), grantIt})

		r.class("later", nil)
		r.deleteClass("a")
		r.advance(time.Second)
		r.wantEvents(h, [2]string{warned("later"), "may not list"})
		fakeapi.Edit(r.api, "", "b", func(c *storagev1.StorageClass) { c.Labels = map[string]string{"changed": "yes"} })
		r.advance(time.Minute)
		r.wantEvents(h)

		r.setFault(nil)
		r.advance(5 * time.Minute)
		r.wantEvents(h, [2]string{cleared("b"), ""}, [2]string{cleared("later"), ""})
		r.expect("zone=a b 0", "zone=a later 0")
		r.class("after", nil)
		r.advance(time.Minute)
		r.wantEvents(h)
	})
}

// The event is on the CSIDriver, and only while storageCapacity is true.
func TestUnsupportedCapacityIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const name = "csi.example.com"
		client, recorder := fakeapi.New(), record.NewFakeRecorder(100)
		c, err := NewUnsupported(Config{DriverName: name, Client: client}, recorder)
		if err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- c.Run(ctx) }()
		events := func(after time.Duration) int {
			synctest.Sleep(after)
			n := len(recorder.Events)
			for range n {
				if e := <-recorder.Events; !strings.Contains(e, ReasonUnsupported) || !strings.Contains(e, `kubectl patch csidriver `+name) {
					t.Errorf("event %q", e)
				}
			}
			return n
		}
		if n := events(time.Hour); n != 0 {
			t.Errorf("%d events without a CSIDriver", n)
		}
		client.Add(&storagev1.CSIDriver{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: storagev1.CSIDriverSpec{StorageCapacity: new(true)}})
		if n := events(10 * time.Minute); n != 1 {
			t.Errorf("%d events while the scheduler waits, want 1", n)
		}
		fakeapi.Edit(client, "", name, func(d *storagev1.CSIDriver) { *d.Spec.StorageCapacity = false })
		if n := events(2 * time.Hour); n != 0 {
			t.Errorf("%d events after the correction", n)
		}
		c.Refresh("class", nil)
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}
