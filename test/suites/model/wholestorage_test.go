package model

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
)

// fifteenNodes has a limit of three failing nodes, and only some of the usual workloads.
func fifteenNodes(monitored bool, workloads ...string) setup {
	s := withEachFence["detach"]
	s.nodes = 15
	s.nodeMonitor = monitored
	s.prepare = func(w *world) { w.keepWorkloads(workloads...) }
	return s
}

// stallOn makes all I/O hang on some nodes, each of which begins a while after the one before.
func (w *world) stallOn(apart time.Duration, nodes ...string) {
	begins := map[string]time.Time{}
	for i, node := range nodes {
		begins[node] = time.Now().Add(time.Duration(i) * apart)
	}

	w.storageOutage = func(m *machine, _ string) storageState {
		if at, stalls := begins[m.name]; stalls && !time.Now().Before(at) {
			return storageStalls
		}
		return storageWorks
	}
}

func TestStallOfTheWholeStorageWithinTheLimitStopsNothing(t *testing.T) {
	for name, tc := range map[string]struct {
		monitored bool
		apart     time.Duration
		// classOfFourth is the StorageClass of a volume on a fourth node, which reports no failure.
		classOfFourth string
	}{
		"together":                     {monitored: true},
		"the reports arrive apart":     {monitored: true, apart: 20 * time.Second},
		"another class works":          {monitored: true, classOfFourth: "other"},
		"a fourth node has no monitor": {classOfFourth: blockDriver},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, fifteenNodes(tc.monitored, "db-1", "db-2", "db-3"), func(w *world) {
				if tc.classOfFourth != "" {
					w.do(func() {
						w.addWorkload("db-fourth", "n4", blockDriver)
						w.setClass("db-fourth", tc.classOfFourth)
					})
				}
				w.run(time.Minute)

				w.do(func() { w.stallOn(tc.apart, "n1", "n2", "n3") })
				w.run(5 * time.Minute)
				w.wantMention(w.status().Instance.Outages, "not known to work on any other node")

				w.do(func() { w.setStorage(storageWorks) })
				w.run(8 * time.Minute)
				w.wantOnlyEvictions(0)
			})
		})
	}
}

func TestPodsLeaveTwoNodesWhileTheirStorageWorksOnAThird(t *testing.T) {
	play(t, fifteenNodes(true, "db-1", "db-2", "db-3"), func(w *world) {
		w.run(time.Minute)
		w.each(breakMount, "n1", "n2")
		w.await("both pods run elsewhere", time.Minute, w.allRun)
	})
}

func TestTrialCostsNoJobAndNoEphemeralVolume(t *testing.T) {
	play(t, fifteenNodes(true, "db-3"), func(w *world) {
		w.do(func() {
			w.addJob("db-job", "n1", time.Hour)
			w.addEphemeralUser("db-scratch", "n2")
		})
		w.run(time.Minute)

		w.do(func() { w.setStorage(storageFails) })
		w.run(7 * time.Minute)
		w.await("only the plain pod was tried", 0, func() bool { return w.evictions == 1 && len(w.failedJobs)+len(w.deletedVolumes) == 0 })
	})
}

func TestUnmonitoredPodThatStillRunsMakesNoJobATrial(t *testing.T) {
	play(t, fifteenNodes(false, "db-3", "db-4"), func(w *world) {
		w.do(func() { w.addJob("db-job", "n1", time.Hour) })
		w.run(time.Minute)

		w.do(func() {
			w.machine("n4").mute = true // so its pod seems to run, and nothing reports its volume
			w.setStorage(storageFails)
		})
		w.run(4 * time.Minute)
		w.await("only the plain pod was tried", 0, func() bool { return w.evictions == 1 && len(w.failedJobs) == 0 })
	})
}

func TestOutageThatOutlastsTheBreakerCostsNoEphemeralVolume(t *testing.T) {
	play(t, fifteenNodes(true, "db-3"), func(w *world) {
		w.do(func() { w.addEphemeralUser("db-scratch", "n2") })
		w.run(time.Minute)

		w.do(func() { w.setStorage(storageFails) })
		w.run(30 * time.Minute)
		w.await("no volume was deleted", 0, func() bool { return len(w.deletedVolumes) == 0 })
		w.wantMention(w.outageOf("db-scratch"), "check the storage system", "Pages:true")
	})
}

func TestUnreachableBackendMovesOnlyThePodsThatFailWithIt(t *testing.T) {
	play(t, withEachFence["detach"], func(w *world) {
		w.do(func() {
			w.addWorkload("db-healthy", "n1", blockDriver)
			w.addWorkload("db-unready", "n1", blockDriver)
			w.giveOwnFault("db-unready", failsReadiness)
		})
		w.run(2 * time.Minute)

		w.do(func() { w.machine("n1").storageLost = true })
		w.run(3 * time.Minute)
		w.wantNothingStopped()

		w.do(func() { w.editPod("db-1", func(pod *v1.Pod) { setRunning(pod, false) }) })
		w.await("the failing pod runs elsewhere", time.Minute, func() bool { return w.runsWell("db-1") && w.pods["db-1"].Spec.NodeName != "n1" })

		w.run(7 * time.Minute)
		w.await("no other pod was evicted", 0, func() bool { return w.evictions == 1 })
	})
}

func TestVolumesThatFailOnTwoOfThreeNodesWorkAgainInAboutTwoMinutes(t *testing.T) {
	for _, apart := range []time.Duration{0, 15 * time.Second, time.Minute} {
		t.Run(apart.String(), func(t *testing.T) {
			s := withEachFence["detach"]
			s.nodes = 3
			s.nodeMonitor = true
			play(t, s, func(w *world) {
				w.run(time.Minute)
				w.each(breakMount, "n1")
				w.run(apart)
				w.each(breakMount, "n2")

				failedAt := time.Now()
				w.await("all pods run", 150*time.Second, w.allRun)
				t.Logf("all pods run %v after the second failure", time.Since(failedAt))
			})
		})
	}
}

func TestEarlierMassFailureDoesNotShortenTheWaitForATrial(t *testing.T) {
	play(t, setup{nodes: 3, defaultLimit: true}, func(w *world) {
		w.each(loseAPIServer, "n1", "n2")
		w.run(150 * time.Second)
		w.each(func(m *machine) { endCut(w, m) }, "n1", "n2")
		w.run(15 * time.Second)

		w.do(func() { w.setStorage(storageFails) })
		w.run(earlyTrialAfter)
		w.wantOnlyEvictions(0)
		w.await("the trials begin", 20*time.Second, func() bool { return w.evictions > 0 })
	})
}

func TestCooldownThatAUserHasRaisedAppliesToTheFirstTrial(t *testing.T) {
	play(t, setup{nodes: 3, defaultLimit: true, flags: []string{"--storm-cooldown=5m1s"}}, func(w *world) {
		w.each(breakMount, "n1", "n2")
		w.run(cooldown)
		w.wantNothingStopped()
		w.await("all pods run", 3*time.Minute, w.allRun)
	})
}
