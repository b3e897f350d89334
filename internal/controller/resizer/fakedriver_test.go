package resizer

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// unsent is the error of a call that never left the process.
type unsent struct{}

func (unsent) Error() string              { return "not connected" }
func (unsent) Outcome() volume.Outcome    { return volume.OutcomeRetry }
func (unsent) GRPCStatus() *status.Status { return status.New(codes.Unavailable, "not connected") }

func answer(code codes.Code) error { return status.Error(code, "the driver's reason") }

// behaviour is how the driver answers.
type behaviour struct {
	err   error
	takes time.Duration
	// onNode is node_expansion_required. With once, it is false unless this call has grown the volume.
	onNode, once bool
	// reports replaces the size in the reply, in GiB.
	reports *int64
}

// fakeDriver has one volume.
type fakeDriver struct {
	mu sync.Mutex
	behaviour
	// size is in GiB.
	size int64
	// calls are like "expand 2" and "modify gold".
	calls    []string
	expand   *csi.ControllerExpandVolumeRequest
	modify   *csi.ControllerModifyVolumeRequest
	migrated bool
}

func (d *fakeDriver) set(b behaviour) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.behaviour = b
}

// call records a call, and lasts as long as its behaviour says.
func (d *fakeDriver) call(ctx context.Context, name string, record func()) (behaviour, error) {
	d.mu.Lock()
	b := d.behaviour
	d.calls, d.migrated = append(d.calls, name), volume.Migrated(ctx)
	record()
	d.mu.Unlock()
	select {
	case <-time.After(b.takes):
		return b, b.err
	case <-ctx.Done():
		return b, status.FromContextError(ctx.Err()).Err()
	}
}

func (d *fakeDriver) ControllerExpand(ctx context.Context, req *csi.ControllerExpandVolumeRequest) (*csi.ControllerExpandVolumeResponse, error) {
	size := req.GetCapacityRange().GetRequiredBytes() / gib
	b, err := d.call(ctx, fmt.Sprint("expand ", size), func() { d.expand = req })
	if err != nil {
		return nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	reply := &csi.ControllerExpandVolumeResponse{NodeExpansionRequired: b.onNode && (!b.once || size > d.size)}
	d.size = max(d.size, size)
	if reply.CapacityBytes = d.size * gib; b.reports != nil {
		reply.CapacityBytes = *b.reports * gib
	}
	return reply, nil
}

func (d *fakeDriver) ControllerModify(ctx context.Context, req *csi.ControllerModifyVolumeRequest) (*csi.ControllerModifyVolumeResponse, error) {
	_, err := d.call(ctx, "modify "+req.GetMutableParameters()["tier"], func() { d.modify = req })
	return &csi.ControllerModifyVolumeResponse{}, err
}

// takeCalls returns the calls since it was last called.
func (d *fakeDriver) takeCalls() (calls []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	calls, d.calls = d.calls, nil
	return calls
}
