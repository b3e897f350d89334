package main

import (
	"github.com/ha-sidecar/ha-sidecar/test/bench/audit"
)

// side is an attacher under test.
type side struct {
	// name is the binary in bin/ and its user agent.
	name  string
	title string
}

// agent picks the side's requests.
func (s side) agent() audit.Agent { return audit.Program(s.name) }

var (
	ours   = side{"ha-sidecar", "ha-sidecar"}
	theirs = side{"csi-attacher", "csi-attacher v4.13.1"}
)

// setting configures the sides and the control plane for a phase.
type setting struct {
	name, title string
	// flags are the same for both sides.
	flags []string
	// manager are flags of kube-controller-manager.
	manager []string
	// pods: kube-controller-manager makes the VolumeAttachments, for pods.
	pods bool
	// backlog queues all requests, for previously attached volumes, while the program is paused.
	// Timing starts when it resumes.
	backlog bool
	// floor also measures the API server's own limit.
	floor bool
}

// The settings of the bars.
var (
	shipped = setting{
		name:    "DEFAULT",
		title:   "shipped defaults: csi-attacher with 5 requests/s, burst 10, 10 threads; ha-sidecar as its chart sets it",
		manager: []string{"--kube-api-qps=20", "--kube-api-burst=30"},
	}
	tuned = setting{
		name:    "TUNED",
		title:   "both with --kube-api-qps=1000 --kube-api-burst=2000 --worker-threads=256; kube-controller-manager with 2000/4000",
		flags:   []string{"--kube-api-qps=1000", "--kube-api-burst=2000", "--worker-threads=256"},
		manager: []string{"--kube-api-qps=2000", "--kube-api-burst=4000"},
		floor:   true,
	}
	// backlogged excludes the cost of creating and deleting the VolumeAttachments, which otherwise
	// competes with the attacher for CPU.
	backlogged = setting{
		name:    "BACKLOG",
		title:   "as TUNED, on volumes that were attached before; requests queue up while the program is paused, and timing starts when it resumes",
		flags:   tuned.flags,
		manager: tuned.manager,
		backlog: true,
	}
)

// clusterArgs disables the controllers that would interfere: attach-detach would detach
// volumes without pods, node lifecycle would taint nodes without kubelets, and the binder and
// PV protection would write to the PersistentVolumes.
func (s setting) clusterArgs() []string {
	off := "-node-lifecycle-controller,-persistentvolume-binder-controller,-persistentvolume-protection-controller"
	if !s.pods {
		off += ",-persistentvolume-attach-detach-controller"
	}
	args := []string{"kube-controller-manager=--controllers=" + off}
	for _, flag := range s.manager {
		args = append(args, "kube-controller-manager="+flag)
	}
	return args
}
