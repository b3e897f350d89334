package csiclient

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	csi "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ha-sidecar/ha-sidecar/pkg/csiclient/csiclienttest"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// A volume that has left the driver's list is asked for by itself, and one that the
// driver does not know is reported as that.
func TestFoundD6_VanishedVolumesAreAskedFor(t *testing.T) {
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

// No limit is asked for unless one is set, and a driver that cuts its list off at
// the limit without a page token hides nothing.
func TestFoundD12_ListsAreReadAsAWhole(t *testing.T) {
	const volumes = 700
	for _, tc := range []struct {
		name   string
		limit  int
		asked  []int32
		tooBig bool
		err    string
	}{
		{"no limit", 0, []int32{0}, false, ""},
		{"a limit that is never reached", volumes + 1, []int32{volumes + 1}, false, ""},
		{"a limit that cuts off", 100, []int32{100, 0}, false, ""},
		{"too large for one reply", 0, []int32{0, DefaultListEntries}, true, errCutOff.Error()},
		{"cut off, and too large for one reply", 100, []int32{100, 0, DefaultListEntries}, true, errCutOff.Error()},
	} {
		t.Run(tc.name, func(t *testing.T) {
			d := csiclienttest.Start(t, capList, capPublished)
			d.Handle("ListVolumes", func(_ context.Context, req any) (any, error) {
				n := int(req.(*csi.ListVolumesRequest).GetMaxEntries())
				if n == 0 || n > volumes {
					if tc.tooBig {
						return csiclienttest.Raw(make([]byte, 1<<20)), nil
					}
					n = volumes
				}
				reply := &csi.ListVolumesResponse{}
				for i := range n {
					reply.Entries = append(reply.Entries, listed(fmt.Sprint(i), "n1"))
				}
				return reply, nil
			})
			c := connected(t, d, func(cfg *Config) { cfg.ListEntries, cfg.MaxReceiveBytes = tc.limit, 1<<19 })
			got, err := c.Published(testContext(t), nil)
			if (err == nil) != (tc.err == "") || err != nil && !strings.Contains(err.Error(), tc.err) {
				t.Fatalf("Published = %v, want an error with %q", err, tc.err)
			}
			if err == nil && len(got) != volumes {
				t.Errorf("%d volumes, want %d", len(got), volumes)
			}
			var asked []int32
			for _, req := range d.Requests("ListVolumes") {
				asked = append(asked, req.(*csi.ListVolumesRequest).GetMaxEntries())
			}
			if fmt.Sprint(asked) != fmt.Sprint(tc.asked) {
				t.Errorf("max_entries %v, want %v", asked, tc.asked)
			}
		})
	}
}
