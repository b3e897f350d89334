package snapshotter_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"k8s.io/client-go/tools/record"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/snapshotter"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestInvalidConfigIsRefused(t *testing.T) {
	run(t, singles, func(f fixture) {
		for field, spoil := range map[string]func(*snapshotter.Config){
			"DriverName":       func(c *snapshotter.Config) { c.DriverName = "" },
			"Recorder":         func(c *snapshotter.Config) { c.Recorder = nil },
			"Timeout":          func(c *snapshotter.Config) { c.Timeout = 0 },
			"RetryIntervalMax": func(c *snapshotter.Config) { c.RetryIntervalMax = time.Millisecond },
		} {
			cfg := f.cfg
			cfg.Client, cfg.Dynamic, cfg.Recorder = f.world.api, f.user, &record.FakeRecorder{}
			spoil(&cfg)
			if _, err := snapshotter.New(cfg); err == nil || !strings.Contains(err.Error(), field) {
				f.t.Errorf("without a valid %s: got %v", field, err)
			}
		}
	})
}

func TestStopLetsTheCallInFlightFinish(t *testing.T) {
	run(t, singles, func(f fixture) {
		f.storage.set(habits{fault: func(ctx context.Context, c call, serve func() error) error {
			if err := slow(ctx, c, serve); err != nil {
				return err
			}
			return ctx.Err()
		}})
		f.add("c")
		f.cfg.Client, f.cfg.Dynamic, f.cfg.Recorder = f.world.api, f.user, &record.FakeRecorder{}
		c, err := snapshotter.New(f.cfg)
		f.ok(err)
		stop := make(chan struct{})
		time.AfterFunc(moment, func() { close(stop) })
		f.ok(c.Run(f.t.Context(), stop))
		f.wantReady()
	})
}

func TestSnapshotsNeedNoGroupCRDs(t *testing.T) {
	run(t, singles, func(f fixture) {
		f.failRequests("LIST", groups.resource("contents"), fakeapi.ErrNotServed)
		f.add("c")
		f.start()
		f.wantReady()
	})
}

func managedBy(node string) object {
	return metadata("labels", object{"snapshot.storage.kubernetes.io/managed-by": node})
}

func TestNodeHandlesOnlyItsOwnContents(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.cfg.Node = "n1"
		f.add("c", managedBy("n1"))
		f.add("new", managedBy("n2"))
		f.addReady("deleted", managedBy("n2"))
		f.release("deleted")
		f.start()
		f.wait(time.Hour)
		f.wantReady()
		f.wantStored(f.id("c"), f.id("deleted"))
		f.equal("events", len(f.eventsWith()), 0)
	})
}

func TestContentWithoutANodeIsReported(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.cfg.Node = "n1"
		f.store("c")
		f.add("c", f.imported("c"))
		f.add("foreign", spec("driver", "other.example.com"))
		f.start()
		f.wantEvent("SnapshotCreationFailed", "snapshot.storage.kubernetes.io/managed-by")
		f.wait(time.Hour)
		f.equal("calls, writes and events", []int{f.storage.count(""), f.writeCount(), len(f.eventsWith())}, []int{0, 0, 1})
		f.patch("c", managedBy("n1"))
		f.wait(moment)
		f.wantReady()
	})
}

// Backup tools copy a content without its labels.
func TestSnapshotStaysForAContentWithoutANode(t *testing.T) {
	eachKind(t, func(f fixture) {
		f.cfg.Node = "n1"
		f.addReady("c", managedBy("n1"))
		f.add("copy", f.imported("c"))
		f.release("c")
		f.start()
		f.wantKept()
	})
}
