package csidriver

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// ClassParameter is the StorageClass parameter that identifies the class to the driver.
const ClassParameter = "class"

// available is the capacity of every segment. It is constant, so no object needs an update.
const available = 1 << 40

// Capacity is how a driver answers GetCapacity.
type Capacity struct {
	// Key is the topology key. Each value is a segment.
	Key string
	// Latency is how long each call takes.
	Latency time.Duration
	// Failing is the probability that a call fails, from 0 to 1.
	Failing float64
}

func (c *Capacity) check() error {
	if c != nil && (c.Key == "" || c.Latency < 0 || c.Failing < 0 || c.Failing > 1) {
		return errors.New("capacity reporting needs a topology key, a latency of 0 or more, and a failure rate from 0 to 1")
	}
	return nil
}

// Item is the segment and class of a GetCapacity call.
type Item struct {
	Segment string `json:"segment"`
	Class   string `json:"class"`
}

// capacities records the GetCapacity calls. The driver's lock guards it.
type capacities struct {
	asked    int
	reported map[Item]int // answered without an error
	silent   bool
}

// ForgetCapacity resets the counts and undoes SilenceCapacity.
func (d *Driver) ForgetCapacity() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.capacities = capacities{reported: map[Item]int{}}
}

// SilenceCapacity fails all calls from now on, including those in flight.
func (d *Driver) SilenceCapacity() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.silent = true
}

// CapacityCalls returns the calls received since ForgetCapacity, and the successful calls per
// item.
func (d *Driver) CapacityCalls() (asked int, reported map[Item]int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.asked, maps.Clone(d.reported)
}

func (c controller) GetCapacity(ctx context.Context, request *csi.GetCapacityRequest) (*csi.GetCapacityResponse, error) {
	d, cfg := c.driver, c.driver.cfg.Capacity
	if cfg == nil {
		return nil, status.Error(codes.Unimplemented, "this driver does not report capacity")
	}
	it := Item{Segment: request.GetAccessibleTopology().GetSegments()[cfg.Key], Class: request.GetParameters()[ClassParameter]}
	if it.Segment == "" || it.Class == "" {
		return nil, status.Errorf(codes.InvalidArgument, "topology key %s or parameter %s is missing", cfg.Key, ClassParameter)
	}
	d.mu.Lock()
	d.asked++
	d.mu.Unlock()
	if err := work(ctx, cfg.Latency); err != nil {
		return nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.silent || rand.Float64() < cfg.Failing {
		return nil, status.Error(codes.Unavailable, "the backend does not answer")
	}
	d.reported[it]++
	return &csi.GetCapacityResponse{AvailableCapacity: available}, nil
}
