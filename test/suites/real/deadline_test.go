//go:build integration && real

package real

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// ha-sidecar relies on this behaviour of Kubernetes to replace a Deployment's pod, and is not installed here.
func TestDeadlineReplacesAPodOnlyAfterItsLastWrite(t *testing.T) {
	c := startNASCluster(t, 1)
	hanging := c.deployment("hanging", func(pod *v1.PodSpec) { pod.TerminationGracePeriodSeconds = new(int64(1)) })
	stubborn := []*nfsWorkload{
		c.deployment("main", ignoreSIGTERM),
		c.deployment("init", ignoreSIGTERM, pending.change),
		c.deployment("sidecar", ignoreSIGTERM, pending.change, func(pod *v1.PodSpec) {
			pod.InitContainers[0].RestartPolicy = new(v1.ContainerRestartPolicyAlways)
		}),
	}

	hanging.awaitFirstWrite()
	resume := hanging.hang()
	hanging.setDeadline()
	for _, w := range stubborn {
		w.awaitFirstWrite()
		w.export.GoStaleExceptOpenFiles()
		w.setDeadline()
	}

	// These take their 30 s of grace, so the pod that hangs has long had its SIGKILL.
	for _, w := range stubborn {
		w.awaitSuccessorOfFailedPod()
	}

	resumed := time.Now()
	resume()
	hanging.awaitSuccessorOfFailedPod()
	hanging.wantWriteAfter(resumed)
}

func (w *nfsWorkload) setDeadline() {
	w.t.Helper()
	w.kubectl("--namespace="+rig.Namespace, "patch", "pod", w.first.Name, `--patch={"spec":{"activeDeadlineSeconds":1}}`)
}

// awaitSuccessorOfFailedPod waits until the first pod can no longer write, and its successor does.
func (w *nfsWorkload) awaitSuccessorOfFailedPod() {
	w.t.Helper()
	w.awaitSuccessor()
	w.await(w.first.Name+" has failed", func() bool { return w.pods()[0].Status.Phase == v1.PodFailed })
}
