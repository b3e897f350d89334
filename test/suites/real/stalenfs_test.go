//go:build integration && real

package real

import (
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/manual"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

func TestStaleNFSVolumesHeal(t *testing.T) { healStaleVolumes(t, 3) }

func TestStaleNFSVolumesHealOnASingleWorker(t *testing.T) { healStaleVolumes(t, 1) }

// healStaleVolumes has the NAS lose the handles of all its exports at once.
func healStaleVolumes(t *testing.T, nodes int) {
	c := startNASCluster(t, nodes)
	all := []*nfsWorkload{c.statefulSet("set"), c.deployment("deployment"), c.deployment("subpath", subPath.change)}
	c.protect(all...)

	stale := time.Now()
	for _, w := range all {
		w.export.GoStale()
	}

	for _, w := range all {
		w.awaitHealed(stale)
		w.awaitFirstPodGone()
	}
	c.awaitRelease()
	for _, w := range all {
		w.wantOneSuccessor()
	}
}

// The pods keep writing to their open files until SIGKILL, so a successor that started early would be a second writer.
func TestStaleNFSPodThatIgnoresSIGTERMIsTheOnlyWriter(t *testing.T) {
	c := startNASCluster(t, 2)
	all := []*nfsWorkload{c.statefulSet("set", ignoreSIGTERM), c.deployment("deployment", ignoreSIGTERM)}
	c.protect(all...)

	stale := time.Now()
	for _, w := range all {
		w.export.GoStaleExceptOpenFiles()
	}

	for _, w := range all {
		w.awaitHealed(stale)
		w.awaitFirstPodGone()
		w.wantWriteAfter(stale.Add(v1.DefaultTerminationGracePeriodSeconds * time.Second))
	}
}

// The write that hangs reaches the export in the end, so a successor that started early would be a second writer.
func TestStaleNFSPodThatHangsInIOIsTheOnlyWriter(t *testing.T) {
	c := startNASCluster(t, 2)
	all := []*nfsWorkload{c.statefulSet("set"), c.deployment("deployment")}
	c.protect(all...)

	var resumes []func()
	for _, w := range all {
		resumes = append(resumes, w.hang())
		w.export.GoStaleExceptOpenFiles()
	}

	// By the time of the page, each timeout of a move has passed.
	for _, w := range all {
		outage := w.awaitPage()
		if strings.Contains(outage.Command, "delete pod") {
			t.Errorf("status advises %q, which would start a second writer", outage.Command)
		}
		if pods := w.pods(); len(pods) > 1 {
			t.Errorf("%s was created while %s hangs", pods[1].Name, w.first.Name)
		}
	}
	t.Log(c.status().Text)

	resumed := time.Now()
	for _, resume := range resumes {
		resume()
	}
	for _, w := range all {
		w.awaitHealed(resumed)
		w.awaitFirstPodGone()
		w.wantWriteAfter(resumed)
	}
}

func TestStaleNFSInlineVolumeHealsByThePrintedCommand(t *testing.T) {
	c := startNASCluster(t, 2)
	w := c.inlineDeployment("inline")
	c.protect(w)
	user, err := manual.NewPaster(c.Rig, t.TempDir(), t.Logf)
	c.must(err)

	stale := time.Now()
	w.export.GoStale()
	outage := w.awaitPage()
	t.Logf("%s pages after %.0f s", w.first.Name, time.Since(stale).Seconds())
	if len(w.pods()) > 1 || outage.Command == "" {
		t.Fatalf("%s has had %d pods, and the command is %q; want its first pod and a command", w.name, len(w.pods()), outage.Command)
	}
	c.status().Want(t, 3, w.first.Name, outage.Command)

	pasted := time.Now()
	user.Run(c.ctx, outage.Command).Want(t, 0)
	w.awaitHealed(pasted)
}

// protect waits until the workloads write, and then installs ha-sidecar. It returns once the leader is past the time in
// which a new leader moves no pod, so that no figure includes that time.
func (c nasCluster) protect(workloads ...*nfsWorkload) {
	c.t.Helper()
	for _, w := range workloads {
		w.awaitFirstWrite()
	}

	c.must(c.InstallCluster(c.ctx, nil))
	// The hold-off is 15 s, and a kubelet renews its Lease every 10 s.
	c.awaitHeartbeats(3)
}

// awaitPage waits until status lists the first pod with an outage that pages.
func (w *nfsWorkload) awaitPage() (found status.Outage) {
	w.t.Helper()
	_, err := w.AwaitStatus(w.ctx, "a page for "+w.first.Name, func(s status.Status) bool {
		i := slices.IndexFunc(s.Down, func(outage status.Outage) bool { return outage.Name == w.first.Name && outage.Pages })
		if i >= 0 {
			found = s.Down[i]
		}
		return i >= 0
	})
	w.must(err)
	return found
}

// awaitHealed waits until the successor writes, and status no longer lists the workload.
func (w *nfsWorkload) awaitHealed(since time.Time) {
	w.t.Helper()
	began := w.awaitSuccessor()
	pods := w.pods()
	w.t.Logf("%s writes again after %.1f s, on %s", w.name, began.Sub(since).Seconds(), pods[len(pods)-1].Spec.NodeName)

	_, err := w.AwaitStatus(w.ctx, "no outage of "+w.name, func(s status.Status) bool {
		return !slices.ContainsFunc(s.Down, func(outage status.Outage) bool { return strings.HasPrefix(outage.Name, w.name+"-") })
	})
	w.must(err)
}

// awaitFirstPodGone waits for what Kubernetes would not do by itself for a Deployment's pod that has failed.
func (w *nfsWorkload) awaitFirstPodGone() {
	w.t.Helper()
	w.await(w.first.Name+" is gone", func() bool {
		pod := w.Pod(rig.Namespace, w.first.Name)
		return pod == nil || pod.UID != w.first.UID
	})
}

// wantOneSuccessor fails if the successor was taken for broken too.
func (w *nfsWorkload) wantOneSuccessor() {
	w.t.Helper()
	pods := w.pods()
	if last := pods[len(pods)-1]; len(pods) != 2 || last.DeletionTimestamp != nil || last.Spec.ActiveDeadlineSeconds != nil {
		w.t.Errorf("%s has had %d pods, want the first and one successor that keeps running", w.name, len(pods))
	}
}
