package csiclient

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	csi "github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"k8s.io/component-base/metrics"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/csiclienttest"
)

const (
	capListHealth = csi.ControllerServiceCapability_RPC_LIST_VOLUME_HEALTH
	capGetHealth  = csi.ControllerServiceCapability_RPC_GET_VOLUME_HEALTH
	capList       = csi.ControllerServiceCapability_RPC_LIST_VOLUMES
	capGet        = csi.ControllerServiceCapability_RPC_GET_VOLUME
)

func reading(handle string, conditions ...volume.Condition) volume.Reading {
	return volume.Reading{Key: volume.Key{Handle: volume.Handle(handle)}, Source: volume.SourceController, Conditions: conditions}
}

// sweep calls Sweep and checks the start times of its readings.
func sweep(t *testing.T, c *Client, handles ...volume.Handle) (volume.Sweep, error) {
	t.Helper()
	before := time.Now()
	got, err := c.Sweep(testContext(t), handles)
	for i := range got.Readings {
		if at := got.Readings[i].Started; at.Before(before) || at.After(time.Now()) {
			t.Errorf("A reading began at %s, want a time within the sweep", at)
		}
	}
	return got, err
}

func mustSweep(t *testing.T, c *Client, handles ...volume.Handle) volume.Sweep {
	t.Helper()
	got, err := sweep(t, c, handles...)
	if err != nil {
		t.Fatalf("Sweep: %v", err)
	}
	return got
}

func wantSweep(t *testing.T, got, want volume.Sweep) {
	t.Helper()
	if diff := cmp.Diff(want, got, cmpopts.IgnoreFields(volume.Reading{}, "Started"), cmpopts.EquateEmpty()); diff != "" {
		t.Errorf("The sweep differs (-want +got):\n%s", diff)
	}
}

func TestDialectChoice(t *testing.T) {
	for _, tc := range []struct {
		caps     []csi.ControllerServiceCapability_RPC_Type
		name     string
		method   string
		abnormal bool
	}{
		{[]csi.ControllerServiceCapability_RPC_Type{capListHealth, capGetHealth, VolumeCondition, capList, capGet}, DialectV113, "ControllerListVolumeHealth", true},
		{[]csi.ControllerServiceCapability_RPC_Type{capGetHealth, VolumeCondition, capList, capGet}, DialectV113, "ControllerGetVolumeHealth", false},
		{[]csi.ControllerServiceCapability_RPC_Type{VolumeCondition, capList, capGet}, DialectLegacy, "ListVolumes", false},
		{[]csi.ControllerServiceCapability_RPC_Type{VolumeCondition, capGet}, DialectLegacy, "ControllerGetVolume", false},
		{[]csi.ControllerServiceCapability_RPC_Type{VolumeCondition}, DialectNone, "", false},
		{[]csi.ControllerServiceCapability_RPC_Type{capList, capGet}, DialectNone, "", false},
	} {
		d := csiclienttest.Start(t, tc.caps...)
		c := connected(t, d)
		if got := c.HealthDialect(); got != tc.name {
			t.Errorf("Dialect of %v = %s, want %s", tc.caps, got, tc.name)
		}
		// No call is implemented, which the sweep reports as a driver bug.
		got, err := sweep(t, c, "v1")
		wantSweep(t, got, volume.Sweep{AbnormalOnly: tc.abnormal})
		if tc.method == "" {
			if !errors.Is(err, ErrNoHealth) {
				t.Errorf("Sweep with %v = %v, want ErrNoHealth", tc.caps, err)
			}
			continue
		}
		if err == nil || !strings.Contains(err.Error(), "does not implement "+tc.method) {
			t.Errorf("Sweep with %v = %v, want it to report that %s is not implemented", tc.caps, err, tc.method)
		}
		if n := len(d.Requests(tc.method)); n != 1 {
			t.Errorf("%s was called %d times, want once", tc.method, n)
		}
	}
}

// Three pages, with every kind of irregular entry.
func TestListHealth(t *testing.T) {
	d := csiclienttest.Start(t, capListHealth)
	r := metrics.NewKubeRegistry()
	c := connected(t, d, func(cfg *Config) { cfg.Registry = r })
	type entry = csi.VolumeHealth_VolumeHealthEntry
	pages := map[string]*csi.ControllerListVolumeHealthResponse{
		"": {NextToken: "p2", Entries: []*csi.VolumeHealth{
			{VolumeId: "lost", HealthStatuses: []*entry{
				{Status: csi.VolumeHealthErrorType_DATA_LOSS, Reason: "DiskGone", Message: "line\nbreak"},
				{Status: csi.VolumeHealthErrorType_INACCESSIBLE, Reason: strings.Repeat("R", 300)},
			}},
			nil,
			{VolumeId: ""},
		}},
		"p2": {NextToken: "p3"},
		"p3": {Entries: []*csi.VolumeHealth{
			{VolumeId: "slow", HealthStatuses: []*entry{{Status: csi.VolumeHealthErrorType_DEGRADED, Reason: "Rebuild"}, nil}},
			{VolumeId: "odd", HealthStatuses: []*entry{{Status: 42, Reason: "MultipathLoss"}}},
			{VolumeId: "fine"},
			{VolumeId: "lost", HealthStatuses: []*entry{{Status: csi.VolumeHealthErrorType_DEGRADED, Reason: "Twice"}}},
			{VolumeId: "foreign", HealthStatuses: []*entry{{Status: csi.VolumeHealthErrorType_DEGRADED}}},
		}},
	}
	d.Handle("ControllerListVolumeHealth", func(_ context.Context, req any) (any, error) {
		return pages[req.(*csi.ControllerListVolumeHealthRequest).GetStartingToken()], nil
	})
	wantSweep(t, mustSweep(t, c, "lost", "slow", "odd", "fine", "silent"), volume.Sweep{
		Complete: true, AbnormalOnly: true, Skipped: 2,
		Readings: []volume.Reading{
			reading("fine"),
			reading("lost",
				volume.Condition{Kind: volume.DataLoss, Reason: "DiskGone", Message: "line break"},
				volume.Condition{Kind: volume.Inaccessible, Reason: strings.Repeat("R", 253) + "..."},
				volume.Condition{Kind: volume.Degraded, Reason: "Twice"}),
			reading("odd", volume.Condition{Kind: volume.UnknownCondition, Reason: "MultipathLoss"}),
			reading("slow", volume.Condition{Kind: volume.Degraded, Reason: "Rebuild"}, volume.Condition{Kind: volume.UnknownCondition}),
		},
	})
	if n := counter(t, r, "ha_sidecar_csi_skipped_entries_total", map[string]string{"reason": "empty_id"}); n != 2 {
		t.Errorf("Skipped entries counted = %v, want 2", n)
	}
	if req := d.Requests("ControllerListVolumeHealth")[0].(*csi.ControllerListVolumeHealthRequest); req.GetMaxEntries() != 0 {
		t.Errorf("max_entries = %d, want %d", req.GetMaxEntries(), 0)
	}
	all, err := sweep(t, c)
	if err != nil || len(all.Readings) != 5 {
		t.Errorf("A sweep for no volume in particular has %d readings, error %v, want all 5", len(all.Readings), err)
	}
}

// adverse is a page with one adverse volume.
func adverse(id, next string) *csi.ControllerListVolumeHealthResponse {
	return &csi.ControllerListVolumeHealthResponse{NextToken: next, Entries: []*csi.VolumeHealth{{
		VolumeId:       id,
		HealthStatuses: []*csi.VolumeHealth_VolumeHealthEntry{{Status: csi.VolumeHealthErrorType_INACCESSIBLE}},
	}}}
}

func adverseReading(id string) volume.Reading {
	return reading(id, volume.Condition{Kind: volume.Inaccessible})
}

func TestGetHealth(t *testing.T) {
	d := csiclienttest.Start(t, capGetHealth)
	c := connected(t, d, func(cfg *Config) { cfg.HealthParallelism = 2 })
	var inFlight, most atomic.Int32
	replies := map[string]*csi.ControllerGetVolumeHealthResponse{
		"ok":    {VolumeHealth: &csi.VolumeHealth{VolumeId: "ok"}},
		"bad":   {VolumeHealth: adverse("bad", "").Entries[0]},
		"empty": {},
		"blank": {VolumeHealth: &csi.VolumeHealth{}},
		"mixed": {VolumeHealth: &csi.VolumeHealth{VolumeId: "other"}},
	}
	d.Handle("ControllerGetVolumeHealth", func(_ context.Context, req any) (any, error) {
		now := inFlight.Add(1)
		defer inFlight.Add(-1)
		for old := most.Load(); now > old && !most.CompareAndSwap(old, now); old = most.Load() {
		}
		id := req.(*csi.ControllerGetVolumeHealthRequest).GetVolumeId()
		switch id {
		case "gone":
			return nil, status.Error(codes.NotFound, "gone")
		case "fails":
			return nil, status.Error(codes.Internal, "fails")
		}
		return replies[id], nil
	})
	wantSweep(t, mustSweep(t, c, "ok", "bad", "gone"), volume.Sweep{Complete: true, Readings: []volume.Reading{adverseReading("bad"), reading("gone", notKnown), reading("ok")}})

	wantSweep(t, mustSweep(t, c, "ok", "fails", "empty", "blank", "mixed", "gone"), volume.Sweep{Skipped: 3, Readings: []volume.Reading{reading("gone", notKnown), reading("ok")}})

	if _, err := sweep(t, c, "fails", "empty"); err == nil || !strings.Contains(err.Error(), "2 of 2 volumes gave no answer") {
		t.Errorf("Sweep without any answer = %v, want it to count them", err)
	}
	if got, err := sweep(t, c); err != nil || !got.Complete {
		t.Errorf("Sweep of no volume = %+v, %v, want it complete", got, err)
	}
	if most.Load() > 2 {
		t.Errorf("%d calls in flight at once, want 2 at most", most.Load())
	}
}

func TestSweepEndsWithItsContext(t *testing.T) {
	d := csiclienttest.Start(t, capGetHealth)
	c := connected(t, d)
	ctx, cancel := context.WithCancel(testContext(t))
	cancel()
	if _, err := c.Sweep(ctx, []volume.Handle{"v"}); !errors.Is(err, context.Canceled) {
		t.Errorf("Sweep = %v, want context.Canceled", err)
	}
	unconnected := newClient(t, Config{Address: d.Path})
	_, err := unconnected.Sweep(testContext(t), nil)
	wantCallError(t, err, codes.Unavailable, volume.OutcomeRetry)
}

func TestVolumeHealthOfSingleVolumes(t *testing.T) {
	d := csiclienttest.Start(t, capListHealth, capGetHealth)
	c := connected(t, d)
	d.Handle("ControllerGetVolumeHealth", func(_ context.Context, req any) (any, error) {
		switch id := req.(*csi.ControllerGetVolumeHealthRequest).GetVolumeId(); id {
		case "well":
			return &csi.ControllerGetVolumeHealthResponse{VolumeHealth: &csi.VolumeHealth{VolumeId: id}}, nil
		case "ill":
			return &csi.ControllerGetVolumeHealthResponse{VolumeHealth: adverse(id, "").Entries[0]}, nil
		case "gone":
			return nil, status.Error(codes.NotFound, "no such volume")
		default:
			return nil, status.Error(codes.Internal, "out of order")
		}
	})
	got, err := c.VolumeHealth(testContext(t), []volume.Handle{"well", "ill", "gone"})
	if err != nil {
		t.Fatal(err)
	}
	wantSweep(t, got, volume.Sweep{Complete: true, Readings: []volume.Reading{reading("gone", notFound), adverseReading("ill"), reading("well")}})

	got, err = c.VolumeHealth(testContext(t), []volume.Handle{"well", "silent"})
	if err == nil || errors.Is(err, volume.ErrNoHealth) {
		t.Errorf("VolumeHealth = %v, want the driver's error", err)
	}
	wantSweep(t, got, volume.Sweep{Readings: []volume.Reading{reading("well")}})

	d.Handle("ControllerGetVolumeHealth", fails(codes.Unimplemented, ""))
	if _, err = c.VolumeHealth(testContext(t), []volume.Handle{"well"}); !errors.Is(err, volume.ErrNoHealth) {
		t.Errorf("VolumeHealth without the call = %v, want %v", err, volume.ErrNoHealth)
	}
	older := connected(t, csiclienttest.Start(t, VolumeCondition, capList))
	if _, err = older.VolumeHealth(testContext(t), []volume.Handle{"well"}); !errors.Is(err, volume.ErrNoHealth) {
		t.Errorf("VolumeHealth of an older driver = %v, want %v", err, volume.ErrNoHealth)
	}
}
