package csiprovisioner

import (
	"errors"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"

	"github.com/ha-sidecar/ha-sidecar/internal/csi/order"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/source"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const orderTimeout = time.Minute

// newOrderFixture clones vol-7, which is also the volume of volume1.
func newOrderFixture(t *testing.T) *fixture {
	t.Helper()
	f := newFixture(t, func(cfg *Config) { cfg.Order, cfg.Timeout = order.New(nil), orderTimeout })
	f.sources.answer = &source.Source{
		Ref:     source.Ref{Kind: source.Claim, Namespace: "ns", Name: "original", UID: "original-uid"},
		Content: &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Volume{Volume: &csi.VolumeContentSource_VolumeSource{VolumeId: "vol-7"}}},
	}
	return f
}

// begin is a call of another controller on vol-7. It returns nil if the call must wait.
func (f *fixture) begin(kind order.Kind) (end func()) {
	end, _ = f.cfg.Order.Begin(order.Call{Kind: kind, Volumes: []volume.Handle{"vol-7"}, Wake: func() {}})
	return end
}

func TestDeletionWaitsForOtherCalls(t *testing.T) {
	for _, kind := range []order.Kind{order.Change, order.ExpandOffline, order.Copy} {
		runInBubble(t, string(kind), func(t *testing.T) {
			f := newOrderFixture(t)
			time.AfterFunc(orderTimeout+time.Second, f.begin(kind))
			if _, busy := errors.AsType[*order.Busy](f.p.DeleteExt(t.Context(), volume1())); !busy {
				t.Error("the deletion has not waited")
			}
			f.wantCalls(0, 0)
			if err := f.p.DeleteExt(t.Context(), volume1()); err != nil {
				t.Error(err)
			}
			f.wantCalls(0, 1)
		})
	}
}

func TestCloneWaitsForAnUnpublishOfItsSource(t *testing.T) {
	runInBubble(t, "unsent", func(t *testing.T) {
		f := newOrderFixture(t)
		time.AfterFunc(orderTimeout+time.Second, f.begin(order.Unpublish))
		f.fails(options(claim(), class(nil)), provisioner.ProvisioningNoChange, "waiting for a detach of volume vol-7")
		f.wantCalls(0, 0)
		f.wantJournal()
		f.succeeds(options(claim(), class(nil)))
	})
	runInBubble(t, "after an uncertain call", func(t *testing.T) {
		f := newOrderFixture(t)
		f.driver.failWith(answered(codes.DeadlineExceeded))
		f.fails(options(claim(), class(nil)), provisioner.ProvisioningInBackground, "DeadlineExceeded")
		f.begin(order.Unpublish)
		f.fails(options(claim(), class(nil)), provisioner.ProvisioningNoChange, "waiting for a detach")
		f.wantJournal("uid-1")
	})
}

func TestOtherCallsWaitOnlyWhileTheProvisionerCalls(t *testing.T) {
	f := newOrderFixture(t)
	want := func(kind order.Kind, begins bool) {
		end := f.begin(kind)
		if (end != nil) != begins {
			t.Errorf("%s begins: %v, want %v", kind, end != nil, begins)
		}
		if end != nil {
			end()
		}
	}
	f.driver.create = func(req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
		want(order.Unpublish, false)
		return f.driver.make(req), nil
	}
	f.driver.remove = func(*csi.DeleteVolumeRequest) error {
		want(order.Copy, false)
		return nil
	}
	f.succeeds(options(claim(), class(nil)))
	want(order.Unpublish, true)
	if err := f.p.DeleteExt(t.Context(), volume1()); err != nil {
		t.Error(err)
	}
	want(order.Copy, true)
	f.wantCalls(1, 1)
}

func TestSnapshotIsRestoredUntilTheVolumeIsSettled(t *testing.T) {
	f := newFixture(t, nil)
	f.sources.answer = copyOf("snap")
	f.driver.failWith(answered(codes.DeadlineExceeded))
	f.fails(options(claim(), class(nil)), provisioner.ProvisioningInBackground, "DeadlineExceeded")
	next, err := New(f.cfg)
	if err != nil {
		t.Fatal(err)
	}
	if !next.Restores("sid-other") {
		t.Error("a snapshot is free before the journal is read")
	}
	f.restart()
	if !f.p.Restores("sid-snap") || f.p.Restores("sid-other") {
		t.Errorf("restores its snapshot: %v, another: %v", f.p.Restores("sid-snap"), f.p.Restores("sid-other"))
	}
	if f.p.Settle("uid-1"); f.p.Restores("sid-snap") {
		t.Error("the snapshot is still needed")
	}
}
