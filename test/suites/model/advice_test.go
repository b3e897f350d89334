package model

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// This file has single remedies, each in the situation in which a user reads it.

// obeyFor lets time pass while the obedient user attends, and returns the nodes that she was told to cordon.
func (w *world) obeyFor(d time.Duration) []string {
	user := newPastingUser(w, map[string]int{})
	for range seconds(d) {
		user.attend()
		w.run(time.Second)
	}
	return sets.List(user.cordoned)
}

func (w *world) addBadVolume(workload, node string, fault volumeFault) {
	w.do(func() {
		w.badVolumes[workload] = fault
		w.addWorkload(workload, node, blockDriver)
	})
}

// wantOnlyRemedy requires an outage without a command, whose remedy has all parts.
func (w *world) wantOnlyRemedy(pod string, parts ...string) {
	w.t.Helper()
	o := w.outageOf(pod)
	if o.Command != "" {
		w.t.Errorf("pod %s on %s has the command %q", pod, o.Node, o.Command)
	}
	w.wantMention(o.Remedy, parts...)
}

var withFixedPlacement = setup{detachFence: true, noPower: true, fixedPlacement: true}

func TestVolumeThatWorksNowhereCostsOneCordon(t *testing.T) {
	for _, fault := range []volumeFault{attachesNowhere, mountsNowhere} {
		t.Run(string(fault), func(t *testing.T) {
			play(t, withFixedPlacement, func(w *world) {
				w.addBadVolume("db-new", "n1", fault)

				if cordoned := w.obeyFor(15 * time.Minute); !slices.Equal(cordoned, []string{"n1"}) {
					t.Errorf("the user was told to cordon %v", cordoned)
				}
				w.wantOnlyRemedy("db-new", "kubectl uncordon n1")
			})
		})
	}
}

func TestSeveralVolumesThatWorkNowhereCostOneCordon(t *testing.T) {
	play(t, withFixedPlacement, func(w *world) {
		w.do(func() { w.setMountTimeout("off") })
		w.addBadVolume("db-first", "n1", attachesNowhere)
		w.addBadVolume("db-second", "n1", mountsNowhere)
		w.run(time.Minute)
		w.addBadVolume("db-third", "n2", mountsNowhere)

		if cordoned := w.obeyFor(15 * time.Minute); !slices.Equal(cordoned, []string{"n1"}) {
			t.Errorf("the user was told to cordon %v", cordoned)
		}
		w.wantOnlyRemedy("db-first", "kubectl uncordon n1")
		w.wantOnlyRemedy("db-second", "kubectl uncordon n1")
		w.wantOnlyRemedy("db-third", "no cordon is offered beside that of node n1")
	})
}

func TestRemedyEndsADetachThatTheDriverRefusesForADeletedNode(t *testing.T) {
	s := withFixedPlacement
	s.fullLifecycle = true
	play(t, s, func(w *world) {
		var attachment string
		w.each(func(m *machine) {
			attachment = w.attachments["db-1"].Name
			w.attacher.needsNode = true
			nodeDeletions[destroyedMachine].begin(w, m)
		}, "n1")
		w.run(10 * time.Minute)

		o := w.outageOf("db-1")
		w.wantMention(o.Message, "Node n1 was deleted")
		w.wantOnlyRemedy("db-1", "remove the finalizer external-attacher/... from VolumeAttachment "+attachment, "docs/troubleshooting.md#")
		if strings.Contains(o.Remedy, "restart") {
			t.Errorf("a restart changes nothing, but the remedy is %q", o.Remedy)
		}

		w.do(func() { w.editAttachment("db-1", dropAttacherFinalizer) })
		w.await("the pod runs elsewhere", rescuedWithin, w.allRun)
	})
}

var podToRestart = regexp.MustCompile(`restart pod ` + namespace + `/(\S+) yourself`)

func TestRemedyEndsTheOutageOfAClassWithOnlyVMs(t *testing.T) {
	vms := []string{"db-1", "db-2", "db-3"}
	play(t, fifteenNodes(true, vms...), func(w *world) {
		w.do(func() {
			for _, name := range vms {
				w.turnIntoVM(name)
			}
		})
		w.run(time.Minute)

		// The storage is back, but the mounts that it has broken do not recover.
		w.do(func() { w.setStorage(storageFails) })
		w.run(2 * time.Minute)
		w.do(func() { w.setStorage(storageWorks) })
		w.each(func(m *machine) { clear(m.awaitsStorage) }, "n1", "n2", "n3")
		w.run(10 * time.Minute)
		w.wantNothingStopped()

		o := w.outageOf("db-1")
		named := podToRestart.FindStringSubmatch(o.Remedy)
		if named == nil {
			t.Fatalf("the remedy names no pod to restart: %s", describeOutages(o))
		}

		w.do(func() { w.terminatePodOf(named[1]) })
		w.await("all VMs run", repairHelpsWithin, w.allRun)
	})
}

func TestRemedyOfAServerBesideABackupJobNamesThePodOfTheJob(t *testing.T) {
	s := withFixedPlacement
	s.nodeMonitor = true
	play(t, s, func(w *world) {
		w.do(func() {
			backup := newPodWithClaim("backup", "n1", batchJob.Kind, "db-1")
			backup.OwnerReferences[0].APIVersion = batchJob.GroupVersion().String()
			backup.Spec.RestartPolicy = v1.RestartPolicyNever
			w.api.Add(backup)
		})
		w.run(time.Minute)

		w.each(func(m *machine) { m.broken.Insert("db-1") }, "n1")
		w.awaitPage(pagesWithin)
		w.wantOnlyRemedy("db-1", "delete pod ns/backup")

		w.do(func() { w.deleteGracefully(w.pods["backup"]) })
		w.await("the server runs", rescuedWithin, w.allRun)
	})
}

func TestRemedyForALostLocalDiskOffersTheOtherMembersBeforeABackup(t *testing.T) {
	s := onlyDetach
	s.prepare = func(w *world) {
		w.addReplicas("db-set", "n0", "n1", "n2")
		for i := range 3 {
			fakeapi.Edit(w.api, "", fmt.Sprint("db-set-", i), func(pv *v1.PersistentVolume) {
				pv.Spec.PersistentVolumeSource = v1.PersistentVolumeSource{Local: &v1.LocalVolumeSource{Path: "/data"}}
			})
		}
	}

	play(t, s, func(w *world) {
		w.each(w.unplug, "n1")
		w.awaitPage(pagesWithin)

		remedy := w.outageOf("db-set-1").Remedy
		first, _, offersBackup := strings.Cut(remedy, "restore the data from a backup")
		if !offersBackup || !strings.Contains(first, "replace this member") {
			t.Errorf("the remedy is %q", remedy)
		}
	})
}

func TestEventPromisesNoStartOfAMachineThatStaysOff(t *testing.T) {
	play(t, setup{file: oneDevice + "powerOn: false\n"}, func(w *world) {
		w.cut("n1")
		w.awaitTaint("n1")
		w.run(5 * time.Minute)

		w.wantSwitched("off n1")
		w.wantEvent("n1 ", "it stays off until you start it")
		if promises := w.eventsWith("then it is switched on"); len(promises) > 0 {
			t.Errorf("the events %q promise a start", promises)
		}
	})
}

func TestOneStatusOffersToCordonOnlyOneNode(t *testing.T) {
	play(t, withFixedPlacement, func(w *world) {
		w.do(func() {
			for _, node := range []string{"n1", "n2", "n3"} {
				w.badVolumes["db-bad-"+node] = mountsNowhere
				w.addWorkload("db-bad-"+node, node, blockDriver)
			}
		})
		w.run(4 * time.Minute)

		outages := w.listedOutages()
		withCommand := slices.DeleteFunc(slices.Clone(outages), func(o status.Outage) bool { return o.Command == "" })
		if len(outages) != 3 || len(withCommand) != 1 {
			t.Errorf("status shows %s", describeOutages(outages...))
		}
	})
}

func TestNoCommandConfirmsAMachineOffAtThePriceOfAJob(t *testing.T) {
	play(t, setup{noPower: true}, func(w *world) {
		w.do(func() { w.addJob("db-job", "n1", 24*time.Hour) })
		w.run(time.Minute)
		w.each(w.unplug, "n1")
		w.run(3 * time.Minute)

		if o := w.outageOf("db-1"); o.Command != "" || !strings.Contains(o.Remedy, "confirm-off, but then the Job of pod") {
			t.Errorf("while the Job may go on, status shows %s", describeOutages(o))
		}

		w.run(defaultToleration)
		if o := w.outageOf("db-1"); o.Command == "" {
			t.Errorf("once Kubernetes has deleted its pod, status shows %s", describeOutages(o))
		}
	})
}

func TestNoCommandDeletesAMemberThatWouldNotBeRecreated(t *testing.T) {
	play(t, withPeers("detach", "n1", "n1", "n1"), func(w *world) {
		w.run(time.Minute)
		w.do(func() { w.mountError = func(*machine, string) string { return loginFails } })
		w.each(w.reboot, "n1")
		w.run(5 * time.Minute)

		for _, name := range []string{"db-peers-1", "db-peers-2"} {
			if o := w.outageOf(name); o.Command != "" || !strings.Contains(o.Remedy, "creates no successor") {
				t.Errorf("status shows %s", describeOutages(o))
			}
		}
	})
}
