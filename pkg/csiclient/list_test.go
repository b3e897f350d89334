package csiclient

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	csi "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	clocktesting "k8s.io/utils/clock/testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/csiclienttest"
)

func TestMalformedLists(t *testing.T) {
	aborted := status.Error(codes.Aborted, "stale token")
	type page func(token string, max int32, n int) (any, error)
	for _, tc := range []struct {
		name  string
		page  page
		want  volume.Sweep
		err   string
		calls int
	}{
		{"token loop", func(token string, _ int32, _ int) (any, error) {
			return adverse("v"+token, map[string]string{"": "a", "a": "b", "b": "a"}[token]), nil
		}, volume.Sweep{Readings: []volume.Reading{adverseReading("v"), adverseReading("va"), adverseReading("vb")}}, "", 3},
		{"token loop without entries", func(string, int32, int) (any, error) {
			return &csi.ControllerListVolumeHealthResponse{NextToken: "again\n"}, nil
		}, volume.Sweep{}, `repeats the page token "again"`, 2},
		{"endless without entries", func(_ string, _ int32, n int) (any, error) {
			return &csi.ControllerListVolumeHealthResponse{NextToken: fmt.Sprint(n)}, nil
		}, volume.Sweep{}, "100 pages in a row have no new volume", 100},
		{"endless with the same entry", func(_ string, _ int32, n int) (any, error) {
			reply := adverse("v", fmt.Sprint(n))
			if n > 1 {
				reply.Entries[0].HealthStatuses = nil // the conditions of duplicates add up
			}
			return reply, nil
		}, volume.Sweep{Readings: []volume.Reading{adverseReading("v")}}, "", 101},
		{"long runs of empty pages", func(_ string, _ int32, n int) (any, error) {
			switch n {
			case 100:
				return adverse("a", "more"), nil
			case 200:
				return adverse("b", ""), nil
			}
			return &csi.ControllerListVolumeHealthResponse{NextToken: fmt.Sprint(n)}, nil
		}, volume.Sweep{Complete: true, Readings: []volume.Reading{adverseReading("a"), adverseReading("b")}}, "", 200},
		{"token becomes invalid once", func(token string, _ int32, n int) (any, error) {
			if n == 2 {
				return nil, aborted
			}
			if token == "" {
				return adverse(fmt.Sprintf("first%d", n), "a"), nil
			}
			return adverse("second", ""), nil
		}, volume.Sweep{Complete: true, Readings: []volume.Reading{adverseReading("first3"), adverseReading("second")}}, "", 4},
		{"token becomes invalid twice", func(token string, _ int32, _ int) (any, error) {
			if token == "" {
				return &csi.ControllerListVolumeHealthResponse{NextToken: "a"}, nil
			}
			return nil, aborted
		}, volume.Sweep{}, "stale token", 4},
		{"aborted at the beginning", func(string, int32, int) (any, error) { return nil, aborted }, volume.Sweep{}, "stale token", 1},
		{"second page fails", func(token string, _ int32, _ int) (any, error) {
			if token == "" {
				return adverse("v", "a"), nil
			}
			return nil, status.Error(codes.Internal, "bad")
		}, volume.Sweep{Readings: []volume.Reading{adverseReading("v")}}, "", 2},
		{"oversize until halved", func(_ string, max int32, _ int) (any, error) {
			if max == 0 || max > DefaultListEntries/2 {
				return csiclienttest.Raw(make([]byte, 5000)), nil
			}
			return adverse("v", ""), nil
		}, volume.Sweep{Complete: true, Readings: []volume.Reading{adverseReading("v")}}, "", 3},
		{"oversize for ever", func(string, int32, int) (any, error) {
			return csiclienttest.Raw(make([]byte, 5000)), nil
		}, volume.Sweep{}, "over the receive limit of 4096 bytes", 6},
		{"typed nil reply", func(string, int32, int) (any, error) {
			return (*csi.ControllerListVolumeHealthResponse)(nil), nil
		}, volume.Sweep{Complete: true}, "", 1},
		{"garbage", func(string, int32, int) (any, error) { return csiclienttest.Raw("\x0a\xff"), nil }, volume.Sweep{}, "unmarshal", 1},
	} {
		t.Run(tc.name, func(t *testing.T) {
			d := csiclienttest.Start(t, capListHealth)
			var n atomic.Int32
			d.Handle("ControllerListVolumeHealth", func(_ context.Context, req any) (any, error) {
				r := req.(*csi.ControllerListVolumeHealthRequest)
				return tc.page(r.GetStartingToken(), r.GetMaxEntries(), int(n.Add(1)))
			})
			c := connected(t, d, func(cfg *Config) { cfg.MaxReceiveBytes = 4096 })
			got, err := sweep(t, c)
			tc.want.AbnormalOnly = true
			wantSweep(t, got, tc.want)
			if (err == nil) != (tc.err == "") || err != nil && !strings.Contains(err.Error(), tc.err) {
				t.Errorf("Sweep = %v, want an error with %q", err, tc.err)
			}
			if calls := len(d.Requests("ControllerListVolumeHealth")); calls != tc.calls {
				t.Errorf("%d calls, want %d", calls, tc.calls)
			}
		})
	}
}

// A list that ends only at a limit is expensive for the driver, so the next polls do not repeat it.
func TestEndlessListIsNotRequestedAgainForAWhile(t *testing.T) {
	for name, tc := range map[string]struct{ newPerPage, calls int }{
		"no new volumes":    {0, 100},
		"a new volume each": {1, 10_000},
	} {
		t.Run(name, func(t *testing.T) {
			d := csiclienttest.Start(t, capList, capPublished)
			var calls atomic.Int32
			var mended atomic.Bool
			d.Handle("ListVolumes", func(context.Context, any) (any, error) {
				if mended.Load() {
					return &csi.ListVolumesResponse{Entries: []*csi.ListVolumesResponse_Entry{listed("v", "n1")}}, nil
				}
				reply := &csi.ListVolumesResponse{NextToken: fmt.Sprint(calls.Add(1))}
				for i := range tc.newPerPage {
					reply.Entries = append(reply.Entries, &csi.ListVolumesResponse_Entry{Volume: &csi.Volume{VolumeId: fmt.Sprint(reply.GetNextToken(), "-", i)}})
				}
				return reply, nil
			})
			clock := clocktesting.NewFakeClock(time.Now())
			c := connected(t, d, func(cfg *Config) { cfg.Clock, cfg.Timeout = clock, time.Minute })
			for range 2 {
				if _, err := c.Published(t.Context(), nil); err == nil || !strings.Contains(err.Error(), "does not end") {
					t.Fatalf("Published = %v, want that the list does not end", err)
				}
				clock.Step(4 * time.Minute)
			}
			if got := int(calls.Load()); got != tc.calls {
				t.Errorf("two polls made %d calls, want %d", got, tc.calls)
			}
			mended.Store(true)
			clock.Step(2 * time.Minute)
			if got, err := c.Published(t.Context(), nil); err != nil || len(got) != 1 {
				t.Errorf("after the pause, Published = %v, %v", got, err)
			}
		})
	}
}

// A few large pages must not exhaust the memory.
func TestListWithTooManyVolumesIsEndless(t *testing.T) {
	ids := make([]string, maxListed)
	for i := range ids {
		ids[i] = strconv.Itoa(i)
	}
	progress := newListProgress()
	if err := progress.add("a", ids); err != nil {
		t.Errorf("at the limit: %v", err)
	}
	if err := progress.add("b", []string{"one more"}); !errors.Is(err, errEndlessList) {
		t.Errorf("beyond the limit: %v", err)
	}
}

// TestEachPageHasItsOwnDeadline: a list may take longer than one call.
func TestEachPageHasItsOwnDeadline(t *testing.T) {
	d := csiclienttest.Start(t, capListHealth)
	seen := make(chan time.Time, 10)
	d.Handle("ControllerListVolumeHealth", func(ctx context.Context, req any) (any, error) {
		at, _ := ctx.Deadline()
		seen <- at
		n := len(d.Requests("ControllerListVolumeHealth"))
		if n == 3 {
			return hang(ctx, req)
		}
		return adverse(fmt.Sprint(n), fmt.Sprint(n)), nil
	})
	c := connected(t, d, func(cfg *Config) { cfg.Timeout = 300 * time.Millisecond })
	got, err := sweep(t, c)
	wantSweep(t, got, volume.Sweep{AbnormalOnly: true, Readings: []volume.Reading{adverseReading("1"), adverseReading("2")}})
	deadlines := []time.Time{<-seen, <-seen, <-seen}
	if err != nil || len(seen) != 0 || !deadlines[1].After(deadlines[0]) || !deadlines[2].After(deadlines[1]) {
		t.Errorf("Sweep = %v with deadlines %v, want a later one for each page", err, deadlines)
	}
}

// TestHangingDriverDoesNotCostADeadlinePerVolume: after a few, the sweep ends.
func TestHangingDriverDoesNotCostADeadlinePerVolume(t *testing.T) {
	d := csiclienttest.Start(t, capGetHealth)
	d.Handle("ControllerGetVolumeHealth", hang)
	// A call that is not even sent in time ends the sweep with another error, so leave time for that.
	c := connected(t, d, func(cfg *Config) { cfg.Timeout = 300 * time.Millisecond })
	handles := make([]volume.Handle, 1000)
	for i := range handles {
		handles[i] = volume.Handle(fmt.Sprint(i))
	}
	_, err := sweep(t, c, handles...)
	if err == nil || !strings.Contains(err.Error(), "calls in a row were not answered") {
		t.Errorf("Sweep = %v, want it to give up", err)
	}
	if n := len(d.Requests("ControllerGetVolumeHealth")); n > maxFailuresInRow+2*DefaultHealthParallelism {
		t.Errorf("%d calls, want about %d", n, maxFailuresInRow)
	}
}

// There is no limit by default, and a list truncated without a page token hides nothing.
func TestListsAreReadCompletely(t *testing.T) {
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
		{"too large for one reply", 0, []int32{0, DefaultListEntries}, true, errTruncatedList.Error()},
		{"cut off, and too large for one reply", 100, []int32{100, 0, DefaultListEntries}, true, errTruncatedList.Error()},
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
