package model

import (
	"time"

	v1 "k8s.io/api/core/v1"
)

// This file has the kubelet's graceful node shutdown. The kubelet reports Ready=False at once, stops its pods, and
// renews its Lease until the machine goes down. It does not wait until the API server has its later reports.

const (
	// These times count from the announcement.
	podsStopAfter     = 3 * time.Second
	machineStopsAfter = 6 * time.Second
	// shutdownReason is in the status of a pod that the kubelet has stopped for a shutdown.
	shutdownReason = "Terminated"
)

// lastReport is how much of a graceful shutdown reaches the API server.
type lastReport int

const (
	// reportsShutdown leaves the pods Running, and their volumes in volumesInUse.
	reportsShutdown lastReport = iota
	// reportsPods marks the pods as Failed, and leaves their volumes in volumesInUse.
	reportsPods
	// reportsUnmounts also empties volumesInUse.
	reportsUnmounts
)

type shutdown struct {
	began   time.Time
	reports lastReport
	// end switches the machine off, or restarts it.
	end func(*machine)
}

// shutDownGracefully switches a machine off without a cordon. It stays off until a user starts it.
func (w *world) shutDownGracefully(m *machine, reports lastReport) {
	w.announceShutdown(m, reports, w.shutDown)
}

// rebootGracefully restarts a machine without a cordon. Its BMC reads on throughout.
func (w *world) rebootGracefully(m *machine, reports lastReport) {
	w.announceShutdown(m, reports, w.reboot)
}

func (w *world) reachesAPIServer(m *machine) bool { return m.isBooted() && !m.cut && !w.apiDown }

func (w *world) announceShutdown(m *machine, reports lastReport, end func(*machine)) {
	w.logf("%s shuts down gracefully", m.name)
	m.shutdown, m.announcedAt = &shutdown{time.Now(), reports, end}, time.Now()
	if w.reachesAPIServer(m) {
		w.editNode(m.name, func(node *v1.Node) {
			node.Status.Conditions = ready(v1.ConditionFalse)
			node.Status.Conditions[0].Reason, node.Status.Conditions[0].Message = "KubeletNotReady", "node is shutting down"
		})
	}
}

func (w *world) runShutdown(m *machine) {
	switch s := m.shutdown; {
	case s == nil:
	case time.Since(s.began) >= machineStopsAfter:
		if s.reports == reportsUnmounts && w.reachesAPIServer(m) {
			w.reportVolumesInUse(m)
		}
		s.end(m)
	case time.Since(s.began) >= podsStopAfter:
		clear(m.runs)
		for _, pod := range w.podsToDrain(m) {
			if s.reports >= reportsPods && w.reachesAPIServer(m) && !wasShutDown(pod) {
				w.endByOthers(pod, setShutDown)
			}
		}
	}
}

func setShutDown(pod *v1.Pod) {
	setWaiting(pod)
	setStopped(pod)
	pod.Status.Phase, pod.Status.Reason = v1.PodFailed, shutdownReason
	setCondition(pod, v1.PodCondition{Type: v1.DisruptionTarget, Status: v1.ConditionTrue, Reason: v1.PodReasonTerminationByKubelet})
}

func wasShutDown(pod *v1.Pod) bool { return pod.Status.Reason == shutdownReason }
