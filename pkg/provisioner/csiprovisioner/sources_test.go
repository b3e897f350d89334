package csiprovisioner

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	dynamicfake "k8s.io/client-go/dynamic/fake"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/source"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// A new leader protects them too, until the record ends.
func TestSourcesAreProtectedAgain(t *testing.T) {
	f := newFixture(t, nil)
	f.sources.answer = copyOf("snap")
	f.driver.failWith(answered(codes.DeadlineExceeded))
	o := options(claim(), class(nil))
	f.fails(o, provisioner.ProvisioningInBackground, "DeadlineExceeded")
	protected, released := f.protection.counts()
	f.p.KeepSources(t.Context())
	f.restart()
	f.p.KeepSources(t.Context())
	if h, r := f.protection.counts(); h != protected+2 || r != released {
		t.Errorf("protected %d times and released %d times, want 2 and 0", h-protected, r-released)
	}
	f.driver.create = nil
	f.succeeds(o)
	f.p.Settle("uid-1")
	protected, released = f.protection.counts()
	f.p.KeepSources(t.Context())
	if h, r := f.protection.counts(); h != protected || r != released {
		t.Errorf("after the end: protected %d times and released %d times", h-protected, r-released)
	}
}

// settling is a Protection that calls settle during Protect.
type settling struct {
	*fakeProtection
	settle func()
}

func (s settling) Protect(ctx context.Context, ref source.Ref, user types.UID) error {
	s.settle()
	return s.fakeProtection.Protect(ctx, ref, user)
}

func TestSourceOfASettledVolumeIsReleased(t *testing.T) {
	f := newFixture(t, nil)
	f.sources.answer = copyOf("snap")
	f.driver.failWith(answered(codes.DeadlineExceeded))
	f.fails(options(claim(), class(nil)), provisioner.ProvisioningInBackground, "DeadlineExceeded")
	f.p.cfg.Protection = settling{f.protection, func() { f.p.Settle("uid-1") }}
	f.p.KeepSources(t.Context())
	if _, released := f.protection.counts(); released != 2 {
		t.Errorf("released %d times, want once by the end and once after it", released)
	}
}

// The volume is created, with a warning.
func TestSourceThatCannotBeProtected(t *testing.T) {
	f := newFixture(t, nil)
	f.sources.answer, f.protection.err = copyOf("snap"), &source.Unprotected{Err: errors.New("forbidden; grant update")}
	f.succeeds(options(claim(), class(nil)))
	if event := <-f.events.Events; event != "Warning SourceUnprotected the data source may be deleted while it is being copied: forbidden; grant update" {
		t.Errorf("event %q", event)
	}
	if protected, _ := f.protection.counts(); protected != 1 {
		t.Errorf("the source was protected %d times", protected)
	}
}

func TestRecordNeeds(t *testing.T) {
	f := newFixture(t, nil)
	f.sources.answer = copyOf("snap")
	f.succeeds(options(claim(), class(nil)))
	ref := copyOf("snap").Ref
	anew, other, kind := ref, ref, ref
	anew.UID, other.Name, kind.Kind = "another", "other", source.Claim
	for _, c := range []struct {
		record string
		ref    source.Ref
		want   bool
	}{
		{f.journal.records["uid-1"], ref, true},
		{f.journal.records["uid-1"], anew, true},
		{f.journal.records["uid-1"], other, false},
		{f.journal.records["uid-1"], kind, false},
		{recordOf(t, "1Gi"), ref, false},
		{`{"newer":true,"source":{"kind":"VolumeSnapshot","namespace":"ns","name":"snap","more":1}}`, ref, true},
		{`{"newer":true}`, ref, false},
		{"garbage", ref, true},
	} {
		if got := RecordNeeds(c.record, c.ref); got != c.want {
			t.Errorf("%s needs %v: %v", c.record, c.ref, got)
		}
	}
}

// The snapshot is released once the claim is gone and no call can be in flight. The search for the
// volume continues until the driver answers.
func TestSourceOfAnUncertainVolume(t *testing.T) {
	for name, x := range map[string]struct {
		secretGoes bool
		code       codes.Code
		after      time.Duration
		kept       bool
	}{
		"Internal":                 {code: codes.Internal, after: time.Minute},
		"the secret has gone, too": {secretGoes: true, code: codes.InvalidArgument, after: time.Minute},
		"no answer yet":            {code: codes.DeadlineExceeded, after: time.Minute, kept: true},
		"no answer for long":       {code: codes.DeadlineExceeded, after: silentCalls*DefaultTimeout + retryMax},
	} {
		runInBubble(t, name, func(t *testing.T) {
			c, finalizers := newRestore(t)
			c.createAndFail(codes.DeadlineExceeded)
			c.advance(10 * time.Second)
			c.createAndFail(x.code)
			if x.secretGoes {
				fakeapi.Delete[v1.Secret](c.client, "ns", "s")
			}
			c.deleteClaim()
			events := c.advance(x.after)
			if kept := slices.Contains(finalizers(), source.SnapshotFinalizer); kept != x.kept {
				t.Errorf("the snapshot is kept: %v, want %v", kept, x.kept)
			}
			if x.code != codes.DeadlineExceeded {
				wantEvent(t, events, mayBeLeft)
				c.wantJournal()
				return
			}
			c.wantJournal("uid-1")
			c.script()
			c.advance(time.Hour)
			if c.pv() == nil {
				t.Error("the volume that was made is not made known")
			}
			c.wantJournal()
		})
	}
}

// newRestore is a cluster with the real protection and a claim that restores a snapshot. finalizers
// reads those of the snapshot.
func newRestore(t *testing.T) (c *cluster, finalizers func() []string) {
	t.Helper()
	c = &cluster{fixture: newFixture(t, nil, class(named("s", "ns")), claim(from("snapshot.storage.k8s.io", "VolumeSnapshot", "snap")), secretOf("ns", "s", canary))}
	yes := func() bool { return true }
	snaps := schema.GroupVersionResource{Group: "snapshot.storage.k8s.io", Version: "v1", Resource: "volumesnapshots"}
	client := dynamicfake.NewSimpleDynamicClientWithCustomListKinds(runtime.NewScheme(), map[schema.GroupVersionResource]string{snaps: "VolumeSnapshotList"}, snapshotOf(testDriver, nil, nil)...)
	resolver, err := source.New(source.Config{Dynamic: client, CanSnapshot: yes, CanClone: yes})
	if err != nil {
		t.Fatal(err)
	}
	shared := fakeapi.NewInformers(c.client)
	protection, err := source.NewProtection(source.ProtectionConfig{
		DriverName: testDriver, Dynamic: client, Claims: shared.Core().V1().PersistentVolumeClaims(), Volumes: shared.Core().V1().PersistentVolumes(),
		InUse: func(ref source.Ref) bool { return c.p.Needs(ref) },
	})
	if err != nil {
		t.Fatal(err)
	}
	c.cfg.Sources, c.cfg.Protection = resolver, protection
	ctx, cancel := context.WithCancel(context.Background())
	shared.Start(ctx.Done())
	c.start()
	done := make(chan error, 1)
	go func() { done <- protection.Run(ctx) }()
	t.Cleanup(func() {
		c.stop()
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
		shared.Shutdown()
	})
	return c, func() []string {
		snap, err := client.Resource(snaps).Namespace("ns").Get(t.Context(), "snap", metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		return snap.GetFinalizers()
	}
}
