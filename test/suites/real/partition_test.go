//go:build integration && real

package real

import (
	"slices"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// shortOutage is long enough for a node to fail, and ends before Kubernetes evicts its pods.
const shortOutage = 2 * time.Minute

// jobScript writes until the test lets it finish. One failed write fails the Job.
const jobScript = `set -e
until [ -e /finish ]; do
  printf $POD_UID | dd of=$FILE conv=notrunc,fsync status=none
  echo written
  sleep 1
done`

// A deletion would fail the Job, and take the ephemeral volume along. The twins show that Kubernetes alone keeps both.
func TestJobsAndEphemeralVolumesOutlastAPartition(t *testing.T) {
	c := startTwinCluster(t, shortOutage)
	control := c.startControl()
	jobs := []*workload{c.startLongJob(covered), c.startLongJob(optedOutOnHome)}
	ephemerals := []*workload{c.startEphemeral(covered), c.startEphemeral(optedOutOnHome)}
	staying := slices.Concat(jobs, ephemerals)

	control.awaitWrite()
	for _, w := range staying {
		w.awaitWrite()
	}
	for _, w := range ephemerals {
		w.exec("echo $POD_UID >/data/kept; sync -f /data")
	}

	c.must(c.Machine(home).Partition(c.ctx))
	ends := time.Now().Add(shortOutage)
	control.awaitMovedOffHome()
	rig.Pause(c.ctx, time.Until(ends))

	t.Run("status lists them as down", func(t *testing.T) {
		// A long wait would prolong the partition until Kubernetes evicts the twins.
		cluster{c.Rig, t, rig.Context(t, 30*time.Second)}.awaitListedAsDown(staying)
	})
	c.must(c.Machine(home).Reconnect(c.ctx))

	for _, w := range jobs {
		w.check(w.name+" completes", (*workload).wantLongJobCompletes)
	}
	for _, w := range ephemerals {
		w.check(w.name+" keeps its volume", (*workload).wantEphemeralVolumeKept)
	}
}

// startLongJob starts a Job that runs jobScript on a claim.
func (c cluster) startLongJob(tw twin) *workload {
	c.t.Helper()
	template := tw.template("job")
	template.Spec.Containers[0].Command = []string{"sh", "-c", jobScript}
	c.newVolume(template.Name, twinClass)
	return c.startJob(template, tw.node)
}

// check runs a subtest, so that each twin has its own result.
func (w *workload) check(name string, want func(*workload)) {
	w.t.Run(name, func(t *testing.T) {
		own := *w
		own.cluster = newCluster(t, w.Rig)
		want(&own)
	})
}

// exec runs a script in the workload's pod, and returns its output.
func (w *workload) exec(script string) string {
	w.t.Helper()
	return w.kubectl("exec", w.pod.Name, "--", "sh", "-ec", script)
}

func (w *workload) wantLongJobCompletes() {
	w.t.Helper()
	if !w.isDeleted() {
		w.awaitSamePodsReady([]*workload{w})
		w.exec("touch /finish")
	}

	w.wantJobSucceeds()
}

// wantEphemeralVolumeKept checks that the pod's claim and volume are the first ones, and still have the file "kept".
func (w *workload) wantEphemeralVolumeKept() {
	w.t.Helper()
	first := w.pv.Spec.ClaimRef
	if claim := w.Claim(first.Namespace, first.Name); claim == nil || claim.UID != first.UID || claim.DeletionTimestamp != nil {
		w.t.Fatalf("claim %s was deleted, and the driver did this with its volume: %v", first.Name, w.effects())
	}

	w.awaitSamePodsReady([]*workload{w})
	w.awaitWrite()
	w.wantVolumeStayed()
	if kept := w.exec("cat /data/kept"); kept != string(w.pod.UID)+"\n" {
		w.t.Errorf("the volume has %q, want the UID of the first pod", kept)
	}
}
