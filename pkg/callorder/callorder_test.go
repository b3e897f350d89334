package callorder

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/csi/order"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func TestWaitsAreLimited(t *testing.T) {
	limits := Config{MaxAttachWait: time.Second, MaxDetachWait: time.Minute}
	for _, tc := range []struct {
		cfg           Config
		running, next order.Kind
		want          time.Duration
	}{
		{limits, order.ExpandOffline, order.Publish, time.Second},
		{limits, order.Copy, order.Unpublish, time.Minute},
		{limits, order.Copy, order.Fence, 0},
		{Config{}, order.Copy, order.Unpublish, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			table, volumes := New(tc.cfg), []volume.Handle{"a"}
			table.Begin(order.Call{Kind: tc.running, Volumes: volumes})
			_, busy := table.Begin(order.Call{Kind: tc.next, Volumes: volumes})
			if waits := busy != nil; waits != (tc.want > 0) {
				t.Fatalf("%s after %s: got %v, want a wait of %s", tc.next, tc.running, busy, tc.want)
			}
			if busy != nil && busy.Left != tc.want {
				t.Errorf("%s waits %s for %s, want %s", tc.next, busy.Left, tc.running, tc.want)
			}
		})
	}
}
