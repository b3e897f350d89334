package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ha-sidecar/ha-sidecar/test/kit/guestos"
)

// observedFor is the least time for which a volume is observed after its fault.
const observedFor = 4 * time.Minute

// trial is a case while it runs in the guest.
type trial struct {
	guestos.Script
	spec  testCase
	guest *guest

	// backing is the file that the storage system writes to.
	backing string
	// paths are the addresses of the storage. disks are the SCSI disk or NVMe controller of each, or a thin
	// pool's loop devices.
	paths, disks []string
	// fsid identifies an NFS export.
	fsid int
	// source, fsType and options are what the driver mounts. A raw block volume has no fsType.
	source, fsType, options string
	// share is set for an "nfs:" volume, which the kubelet mounts without a driver.
	share *share
	// neighbour is the volume of another pod, in a case that has one.
	neighbour *trial

	writer  *writer
	monitor *monitor

	faultAt  time.Time
	observed observation
}

// step is a part of a case's storage or fault.
type step func(*trial)

// steps runs the steps in order, until one fails.
func steps(list ...step) step {
	return func(t *trial) {
		for _, s := range list {
			if t.Err == nil && s != nil {
				s(t)
			}
		}
	}
}

// at waits until so many seconds after the fault.
func at(seconds int) step {
	return func(t *trial) { t.Wait(time.Until(t.faultAt.Add(time.Duration(seconds)*time.Second)), nil) }
}

// shared is a fault that hits several cases, and is injected by the first.
func shared(fault step) step {
	var once sync.Once
	return func(t *trial) { once.Do(func() { fault(t) }) }
}

// prepare makes the case's volume, and starts its application and its monitor.
func (g *guest) prepare(ctx context.Context, c testCase) *trial {
	t := &trial{Script: guestos.Script{Ctx: ctx, Name: c.name}, spec: c, guest: g}
	t.Logf("preparing")
	steps(c.storage, publish, startSharedMonitor)(t)
	if c.outcome != unused {
		steps(openWriter)(t)
	}
	return t
}

// run injects the fault after the delay, and observes what follows.
func (t *trial) run(delay time.Duration) {
	if !t.spec.idle && t.spec.outcome != unused {
		steps(keepWriting)(t)
	}
	t.Wait(delay, nil)
	t.faultAt = time.Now()
	t.Logf("fault: %s", t.spec.fault)
	done := make(chan struct{})
	go func() {
		defer close(done)
		steps(t.spec.inject, at(int(observedFor.Seconds())), requireSharedMonitor)(t)
	}()
	select {
	case <-done:
	case <-time.After(observedFor + 2*guestos.AwaitLimit):
		t.Logf("FAILED: a step hangs")
		t.observed.Error = "a step of the case hangs"
		return
	}
	t.observed.End = time.Since(t.faultAt)
	t.observed.Reports = t.guest.api.history(t.handle(), t.faultAt)
	if t.writer != nil {
		t.observed.Writes = t.writer.stop(t.faultAt)
	}
	// The next round's fault must not hit the volume.
	if t.share != nil {
		steps(deletePod)(t)
	} else if t.spec.round != together {
		steps(forgetVolume)(t)
	}
	if t.Err != nil {
		t.observed.Error = t.Err.Error()
	}
}

// notef adds a remark to the case's row.
func (t *trial) notef(format string, args ...any) {
	if t.Err == nil {
		t.observed.Notes = append(t.observed.Notes, fmt.Sprintf(format, args...))
	}
}

// require fails the case with the message unless ok is true.
func (t *trial) require(ok bool, message string) {
	if !ok {
		t.Check(errors.New(message))
	}
}
