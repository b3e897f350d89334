package resizer

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ha-sidecar/ha-sidecar/internal/csi/order"
)

// strictDriver fails the test if a call is not the one that the claim records, or differs from an unanswered one.
type strictDriver struct {
	f *fixture
	// recovery: the API server keeps the allocated size.
	recovery bool
	// size and class are those of the unanswered calls.
	size  int64
	class string
}

func unanswered(err error) bool {
	return status.Code(err) == codes.DeadlineExceeded || status.Code(err) == codes.Canceled
}

func (d *strictDriver) ControllerExpand(ctx context.Context, req *csi.ControllerExpandVolumeRequest) (*csi.ControllerExpandVolumeResponse, error) {
	size := req.GetCapacityRange().GetRequiredBytes() / gib
	if s := d.f.state(); d.recovery && (s.Allocated != size || s.Step != inProgress || d.size != 0 && d.size != size) {
		d.f.t.Errorf("expand %d in state %+v, unanswered: %d", size, s, d.size)
	}
	reply, err := d.f.driver.ControllerExpand(ctx, req)
	if d.size = 0; unanswered(err) {
		d.size = size
	}
	return reply, err
}

func (d *strictDriver) ControllerModify(ctx context.Context, req *csi.ControllerModifyVolumeRequest) (*csi.ControllerModifyVolumeResponse, error) {
	class := req.GetMutableParameters()["tier"]
	if s := d.f.state(); s.Target != class || s.Modify != modifyInProgress || d.class != "" && d.class != class {
		d.f.t.Errorf("modify %s in state %+v, unanswered: %q", class, s, d.class)
	}
	reply, err := d.f.driver.ControllerModify(ctx, req)
	if d.class = ""; unanswered(err) {
		d.class = class
	}
	return reply, err
}

func TestRandomHistoriesEndAsRequested(t *testing.T) {
	for seed := range uint64(30) {
		subtest(t, fmt.Sprint("seed ", seed), modified("silver"), func(f *fixture) {
			random := rand.New(rand.NewPCG(seed, 0))
			onNode, recovery := seed%2 == 0, seed%3 != 0
			if !recovery {
				f.withoutRecovery()
			}
			f.cfg.Driver = &strictDriver{f: f, recovery: recovery}
			f.conn.Lag = map[string]time.Duration{claims: time.Duration(random.IntN(3)) * time.Second, volumes: time.Duration(random.IntN(3)) * time.Second}
			f.driver.set(behaviour{onNode: onNode})
			f.start()
			for range 40 {
				f.disturb(random, onNode, recovery)
				f.advance(time.Duration(random.IntN(2000)) * time.Millisecond)
			}

			f.api.SetFault(nil)
			f.driver.set(behaviour{onNode: onNode})
			f.unpublish()
			for range 4 {
				f.advance(2 * retryMax)
				if onNode {
					f.expandOnNode()
				}
			}
			s := f.state()
			if s.Capacity < s.Request || s.Volume != f.driver.size || s.Step != "" || s.Conditions != "" || s.Current != s.Class || s.VolumeClass != s.Class || s.Modify != "" {
				f.t.Errorf("the end is %+v, and the volume has %d GiB", s, f.driver.size)
			}
			if !f.mayPublish() || f.begin(order.Delete) == nil {
				f.t.Error("a call or a reservation is left")
			}
		})
	}
}

// disturb takes one random step of a user, the driver, the API server or the kubelet.
func (f *fixture) disturb(random *rand.Rand, onNode, recovery bool) {
	switch s := f.state(); random.IntN(8) {
	case 0:
		lowest := s.Capacity
		if !recovery {
			lowest = max(lowest, s.Request)
		}
		f.request(lowest + 1 + random.Int64N(4))
	case 1:
		f.choose([]string{"gold", "silver"}[random.IntN(2)])
	case 2:
		code := []codes.Code{codes.DeadlineExceeded, codes.Internal, codes.InvalidArgument, codes.FailedPrecondition}[random.IntN(4)]
		f.driver.set(behaviour{err: answer(code), takes: time.Second})
	case 3:
		f.driver.set(behaviour{onNode: onNode, takes: time.Duration(random.IntN(3)) * time.Second})
	case 4:
		f.failPatch([]string{claims, volumes}[random.IntN(2)], 1+random.Int32N(2), random.IntN(2) == 0)
	case 5:
		f.start()
	case 6:
		if f.published.Swap(true) {
			f.unpublish()
		}
	case 7:
		if onNode {
			f.expandOnNode()
		}
	}
}
