package main

import (
	"cmp"
	"fmt"
	"os/exec"
	"syscall"
	"time"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/guestos"
)

// monitorKind is how a volume's node monitor is configured. The zero value has the defaults.
type monitorKind string

const (
	// writeProbe and unprivileged are the chart's writeProbe=true and readDevices=false.
	writeProbe   monitorKind = "write-probe"
	unprivileged monitorKind = "unprivileged"
	// own has the defaults, and is started and stopped by its case.
	own monitorKind = "own"
	// cluster is the monitor of "ha-sidecar cluster". It checks every volume, so its cases have rounds of their own.
	cluster monitorKind = volume.ClusterName
)

// monitor is a running "ha-sidecar node-monitor".
type monitor struct {
	cmd   *exec.Cmd
	ended <-chan struct{}
}

// driver decides which monitor checks the volume.
func (t *trial) driver() string {
	if t.spec.monitor == own {
		return t.Name
	}
	return cmp.Or(string(t.spec.monitor), "defaults")
}

func startSharedMonitor(t *trial) {
	if kind := t.spec.monitor; kind != own && t.guest.monitors[kind] == nil {
		startMonitor(t)
		t.guest.monitors[kind] = t.monitor
	}
}

// requireSharedMonitor keeps a monitor that has crashed from passing the cases that expect no report.
func requireSharedMonitor(t *trial) {
	if m := t.guest.monitors[t.spec.monitor]; m != nil {
		t.require(!t.Wait(time.Second, m.ended), "the monitor has ended")
	}
}

// startMonitor gives the monitor what the chart's container has: a mount namespace that follows the node's,
// the node's processes, and either the node's /dev or a single capability.
func startMonitor(t *trial) {
	launch := "exec"
	if t.spec.monitor == unprivileged {
		launch = "mount -n -t tmpfs tmpfs /dev && exec setpriv --no-new-privs --bounding-set=-all,+dac_override"
	}
	drivers := "--driver-name=" + t.driver()
	if t.spec.monitor == cluster {
		drivers = "--all-drivers"
	}
	line := fmt.Sprintf("%s ha-sidecar node-monitor %s --node-name=node --kubeconfig=%s", launch, drivers, kubeconfigPath)
	if t.spec.monitor == writeProbe {
		line += " --write-probe"
	}
	cmd := t.Command("unshare --mount --propagation slave dash -c")
	cmd.Args = append(cmd.Args, line)
	t.monitor = &monitor{cmd, t.Start(cmd)}
	t.Await("the monitor's first report", func() bool { return t.guest.api.hasReported(t.driver()) })
}

// stopClusterMonitor keeps that monitor from probing the volumes of the next round.
func (g *guest) stopClusterMonitor(s *guestos.Script) {
	m := g.monitors[cluster]
	if m == nil {
		return
	}
	_ = m.cmd.Process.Kill() // if it has ended, its cases have failed
	s.Wait(guestos.AwaitLimit, m.ended)
	delete(g.monitors, cluster)
	g.api.forgetReport(volume.ClusterName)
}

func terminateMonitor(t *trial) { t.Check(t.monitor.cmd.Process.Signal(syscall.SIGTERM)) }
