//go:build integration && real

package cephkernel

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/nodemonitor"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/cephnode"
	"github.com/ha-sidecar/ha-sidecar/test/kit/miniceph"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// A node that responds is fenced only if all its volumes of the storage fail, so an idle one must not look healthy.
func TestLostPathIsReportedForIdleVolumesToo(t *testing.T) {
	w, idle, busy := startWorld(t), oneOfEachKind("idle"), oneOfEachKind("busy")
	w.publish(idle...)
	w.startWriters(busy...)
	rig.Must(t, w.ceph.CutPath(w.ctx))
	w.awaitReported(isStall, slices.Concat(idle, busy)...)
}

func TestOpenDeviceIsNotCleanUntilItIsUnmapped(t *testing.T) {
	w, v := startWorld(t), miniceph.Volume{Kind: miniceph.Raw, Name: "open"}
	w.startWriters(v)
	w.fence(v)
	w.awaitReported(isError, v)
	w.each(w.node.Forget, v)
	w.awaitStillMapped(v, "the monitor that has seen the volume")

	rig.Must(t, w.node.StartMonitor(w.ctx))
	w.awaitStillMapped(v, "a restarted monitor")

	w.stopWriters(v)
	w.awaitClean(v)
}

// The kernel shows no client address for CephFS, so the monitor has only the connections.
func TestSourcesAreTheAddressesOfTheConnectionsToCeph(t *testing.T) {
	const onLoopback = "192.0.2.3"
	w := startWorld(t)
	w.run("ip address add " + onLoopback + "/32 dev lo")
	mount := func(name string, msgr1 bool, want ...string) {
		v := miniceph.Volume{Kind: miniceph.CephFS, Name: name}
		w.each(w.ceph.Create, v)
		rig.Must(t, w.node.Publish(w.ctx, cephnode.Mount{Volume: v, Msgr1: msgr1}))
		var got []string
		w.await("the report has the source of "+name, func() bool {
			if network := w.report().Network; network != nil {
				got = network.Sources
			}
			return len(got) >= len(want)
		})
		if !slices.Equal(got, want) {
			t.Fatalf("the sources are %v, want %v", got, want)
		}
	}
	mount("from-eth0", !*msgr1, cephnode.Address)
	w.run("ip route add " + miniceph.Address + " dev eth0 src " + onLoopback)
	mount("from-lo", *msgr1, cephnode.Address, onLoopback)
}

func (w *world) report() volume.NodeReport {
	w.t.Helper()
	report, err := w.node.Report(w.ctx)
	rig.Must(w.t, err)
	return report
}

func isStall(c volume.Condition) bool { return c.Reason == nodemonitor.ReasonNotResponding }

func isError(c volume.Condition) bool { return !isStall(c) }

// awaitReported waits for one report in which all the volumes have a matching condition. It logs when each first had it.
func (w *world) awaitReported(matches func(volume.Condition) bool, volumes ...miniceph.Volume) {
	w.t.Helper()
	began, logged := time.Now(), map[volume.Handle]bool{}
	w.await("the monitor reports every volume", func() bool {
		reported := map[volume.Handle]bool{}
		for _, r := range w.report().Volumes {
			if r.Condition == nil || !matches(*r.Condition) {
				continue
			}
			for _, handle := range r.Handles {
				if !logged[handle] {
					w.t.Logf("%s after %.0f s: %+v", handle, time.Since(began).Seconds(), *r.Condition)
				}
				reported[handle], logged[handle] = true, true
			}
		}
		return !slices.ContainsFunc(volumes, func(v miniceph.Volume) bool { return !reported[volume.Handle(v.Name)] })
	})
}

func isClean(report volume.NodeReport, v miniceph.Volume) bool {
	return slices.ContainsFunc(report.Clean, func(c volume.CleanVolume) bool { return string(c.Handle) == v.Name })
}

func (w *world) awaitClean(volumes ...miniceph.Volume) {
	w.t.Helper()
	for _, v := range volumes {
		w.await("the monitor reports that nothing is left of "+v.Name, func() bool { return isClean(w.report(), v) })
	}
}

// awaitStillMapped waits until the volume's mapped device is the reason why the node stays held.
func (w *world) awaitStillMapped(v miniceph.Volume, monitor string) {
	w.t.Helper()
	w.await(monitor+" reports the mapped device", func() bool {
		report := w.report()
		if isClean(report, v) {
			w.t.Fatalf("%s reports that nothing is left of a device that a writer has open", monitor)
		}
		return slices.ContainsFunc(report.NotClean, func(c volume.NotCleanVolume) bool {
			return string(c.Handle) == v.Name && strings.Contains(c.Message, "mapped")
		})
	})
}
