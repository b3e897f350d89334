package statuscmd

import (
	"context"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

func TestWorkloadStandsForItsPodsEvenIfTheyAreGone(t *testing.T) {
	f, r := newFixture(t), clusterReport(aPod("shop/db-old-0", "worker-1", budget, fenced), aPod("shop/web-5f-x", "worker-1", evicted, fenced))
	r.Instance.Outages = []status.Outage{failingPowerOff}
	f.install(r)
	web := f.addPod("shop", "web-5f-x", "worker-1", container("web"))
	web.Labels["pod-template-hash"], web.OwnerReferences = "5f", []metav1.OwnerReference{{Name: "web-5f", Controller: new(true)}}
	web.Spec.Volumes = []v1.Volume{{VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "files"}}}}
	for _, name := range []string{"sts/db", "statefulset.apps/db", "StatefulSets.v1.apps db", "pvc/data-db-0"} {
		run(t, "status "+name).want(t, exitUnprotected, "Down now: 1 pod shop/db-0 for 5m", "!db-old", "!web")
	}
	for _, name := range []string{"deploy/web", "pvc/files"} {
		run(t, "status "+name).want(t, 0, "shop/web-5f-x", "!db-")
	}
	f.faults["/typo"], f.faults["/secret"] = http.NotFound, forbid
	run(t, "status sts/typo").want(t, exitNoAnswer, "StatefulSet typo")
	run(t, "status sts/secret").want(t, exitNoAnswer, "ha-sidecar-status; without them, annotate your pod or claim ha-sidecar.io/forecast=enabled")
	run(t, "status -n typo").want(t, exitNoAnswer, "namespace typo does not exist")
	run(t, "status -n secret").want(t, 0, "Down now in other namespaces (add -A): 1 pod")
}

func TestNextLeaderIsAskedIfTheFirstDies(t *testing.T) {
	for _, die := range []http.HandlerFunc{neverAnswer, answerWith(502, "no route to host")} {
		f := newFixture(t)
		in := f.install(clusterReport())
		f.listen(in.standby, 8080, f.leaderWith(clusterReport(protectedPod)))
		f.listen(in.leader, 8080, func(w http.ResponseWriter, r *http.Request) {
			f.mu.Lock()
			in.lease.Spec.HolderIdentity = &in.standby.Name
			f.mu.Unlock()
			die(w, r)
		})
		run(t, "status -o wide").want(t, 0, in.standby.Name)
	}
}

func TestWatchSurvivesErrorsAndPrintsOnlyChanges(t *testing.T) {
	f := newFixture(t)
	f.install(clusterReport(protectedPod))
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	var round atomic.Int32
	f.faults["/namespaces/shop"] = func(w http.ResponseWriter, r *http.Request) {
		switch round.Add(1) {
		case 1:
			http.NotFound(w, r)
		case 4:
			interrupt()
		}
	}
	r := runWith(ctx, "status", "-w", "-o", "json")
	if r.code != 0 || len(r.status(t).Pods) != 1 || strings.Count(r.stderr, "error:") != 1 {
		t.Errorf("%+v", r)
	}
}

func TestWatchWithoutALeaderListsInPagesAndNotInEachRound(t *testing.T) {
	f := newFixture(t)
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()

	var lists, unpaged, rounds atomic.Int32
	f.faults["/persistentvolumes"] = func(w http.ResponseWriter, r *http.Request) {
		lists.Add(1)
		if r.FormValue("limit") == "" {
			unpaged.Add(1)
		}
		http.Error(w, "the API server is overloaded", http.StatusServiceUnavailable)
	}
	f.faults["/namespaces/shop"] = func(http.ResponseWriter, *http.Request) {
		if rounds.Add(1) == 4 {
			interrupt()
		}
	}

	runWith(ctx, "status", "-w")
	if lists.Load() != 1 || unpaged.Load() != 0 {
		t.Errorf("%d lists of the volumes in %d rounds, %d without a limit", lists.Load(), rounds.Load(), unpaged.Load())
	}
}

func TestPowerLossAloneIsShownButPasses(t *testing.T) {
	pod := protectedPod
	pod.PowerLoss = status.Outcome{Result: status.Blocked, Reason: "NoFence", Remedy: "add an outlet"}
	newFixture(t).install(clusterReport(pod))
	run(t, "status").want(t, 0, "cord were pulled: 0 of 1 would move", "!platform")
	run(t, "status -o wide").want(t, 0, "cord were pulled: 0 of 1 would move", "add an outlet", "!platform")
}
