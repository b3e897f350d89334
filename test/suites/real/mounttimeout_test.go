//go:build integration && real

package real

import (
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
)

// The volumes have never failed on their node, and all nodes stay Ready. One pod has the annotation itself, and one,
// with a raw block volume, has it from its StorageClass.
func TestMountsThatFailOnOneNodeMoveOnlyPodsWithAMountTimeout(t *testing.T) {
	c := startTwinCluster(t, timeout)
	raw := c.startWorkloads("login", rawBlock)[0]
	raw.setMountTimeoutOfClass()
	leaving := []*workload{raw, c.startOnHome(withTimeout)}
	c.startWorkingPod(twinClass, spare)
	c.startWorkingPod(raw.pv.Spec.StorageClassName, spare)

	var writers []*v1.Pod
	for _, w := range leaving {
		w.awaitWrite()
		writers = append(writers, w.pod)
	}

	for _, method := range []string{"NodeStageVolume", "NodePublishVolume"} {
		c.injectOn(home, simctl.Fault{Method: method, Code: codes.Internal, Message: "the iSCSI login has failed"})
	}

	// These fail first, so they would be evicted no later than the others.
	staying := []*workload{c.startOnHome(covered), c.startOnHome(optedOut)}
	for _, w := range staying {
		w.awaitEvent(w.pod.Name, "FailedMount", "login")
	}

	restarted := time.Now()
	for _, w := range leaving {
		w.deletePod()
		w.awaitPodOn(home)
	}
	for i, w := range leaving {
		w.awaitEvent(w.pod.Name, "FailoverEvicted", "")
		w.awaitNextPod()
		w.awaitTakeOver(writers[i])
		t.Logf("%s writes on %s %v after its restart", w.name, w.pod.Spec.NodeName, time.Since(restarted).Round(time.Second))
	}
	c.awaitRelease()

	c.must(c.nodePlugin(home).Clear(c.ctx))
	c.awaitSamePodsReady(staying)
	for _, w := range staying {
		w.wantVolumeStayed()
	}
}

// startOnHome starts a twin with a new volume on home, whichever node is its own.
func (c cluster) startOnHome(tw twin) *workload {
	c.t.Helper()
	tw.node = home
	template := tw.template("login")

	c.newVolume(template.Name, twinClass)
	return c.startSet(template, home)
}

func (w *workload) setMountTimeoutOfClass() {
	w.t.Helper()
	w.kubectl("annotate", "storageclass", w.pv.Spec.StorageClassName, volume.AnnotationMountTimeout+"="+mountTimeout.String())
}
