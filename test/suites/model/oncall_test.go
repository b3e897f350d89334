package model

import (
	"fmt"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

var onlyDetach = setup{detachFence: true, noPower: true}

// wantNoPageFor runs the world for a time, whether the pods run or not.
func (w *world) wantNoPageFor(d time.Duration) {
	w.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); w.run(scrapeEvery) {
		if w.pages() {
			w.t.Fatalf("the pager fires with %v for %+v", w.pager.firing, w.status().Instance.Outages)
		}
	}
}

func TestNoRemedyEndsTheQuorumOfEtcd(t *testing.T) {
	for name, fault := range map[string]func(*world){
		"a pod does not stop":       func(w *world) { w.wedgeKubelet(v1.ConditionTrue, 30*time.Second) },
		"a volume is not unmounted": func(w *world) { w.wedgeKubelet(v1.ConditionTrue, 0) },
		"the kubelet hangs":         func(w *world) { w.each(hangKubelet, "n1") },
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{roles: stacked, noPower: true, fixedPlacement: true}, func(w *world) {
				w.each(w.shutDown, "n0")
				fault(w)
				w.run(9 * time.Minute)
				o := w.outageOf("db-1")
				w.wantMention(o.Remedy, "node n0 is not Ready")
				if all := fmt.Sprint(w.status()); o.Command != "" || strings.Contains(o.Remedy, "reboot") || strings.Contains(all, "is off, and run kubectl ha-sidecar confirm-off n1") {
					t.Errorf("the outage is %+v in %s", o, all)
				}
			})
		})
	}
}

func TestNoRemedySwitchesOffAMachineWithAPodThatHasOptedOut(t *testing.T) {
	play(t, setup{}, func(w *world) {
		w.do(func() {
			w.editPod("files-0", func(pod *v1.Pod) { metav1.SetMetaDataAnnotation(&pod.ObjectMeta, volume.ScopeKey, "disabled") })
		})
		w.each(hangKubelet, "n0")
		w.awaitPage(2 * time.Minute)
		if o := w.outageOf("db-0"); o.Command != "" || !strings.Contains(o.Remedy, "do not switch off node n0") {
			t.Errorf("the outage is %+v", o)
		}
	})
}

func TestOutageEndsOnceTheSuccessorIsAsWellAsItsPredecessor(t *testing.T) {
	for own, fault := range map[string]ownFault{"never Ready": failsReadiness, "a crash loop": crashLoops} {
		for name, failure := range map[string]func(*machine){"a dead node": isolate, "a lost path": (*machine).losePaths} {
			t.Run(own+" and "+name, func(t *testing.T) {
				play(t, onlyDetach, func(w *world) {
					w.do(func() { w.giveOwnFault("db-1", fault) })
					w.run(2 * time.Minute)
					w.each(failure, "n1")
					w.wantNoPageFor(2 * time.Minute)
					w.changeLeaderAndRun(30 * time.Second)
					if in := w.status().Instance; len(in.Outages) > 0 || len(in.PastMoves) != 1 || in.PastMoves[0].Recovered.IsZero() {
						t.Errorf("the outages are %+v after the moves %+v", in.Outages, in.PastMoves)
					}
				})
			})
		}
	}
}

func TestSuccessorThatIsWorseThanItsPredecessorPages(t *testing.T) {
	play(t, onlyDetach, func(w *world) {
		w.run(time.Minute)
		w.each(func(m *machine) { isolate(m); w.ownFaults["db-1"] = failsReadiness }, "n1")
		w.run(2 * time.Minute)
		w.changeLeaderAndRun(30 * time.Second)
		w.awaitPage(6 * time.Minute)
	})
}

func TestShortOrAnnouncedOutageDoesNotPage(t *testing.T) {
	for name, c := range map[string]struct {
		setup setup
		event func(*world)
	}{
		"a user shuts a machine down": {setup{}, func(w *world) { w.each(w.shutDown, "n1") }},
		"a drain and a slow reboot": {onlyDetach, func(w *world) {
			w.each(func(m *machine) { m.bootTime = 4 * time.Minute; w.maintain(m, (*world).reboot) }, "n1")
		}},
		"an announced reboot without a fence": {setup{noPower: true}, func(w *world) {
			w.each(func(m *machine) {
				w.shutDownGracefully(m, reportsShutdown)
				w.later(3*time.Minute, func() { w.do(func() { w.powerOn(m) }) })
			}, "n1")
		}},
		"a NAS restarts": {setup{defaultLimit: true}, func(w *world) {
			w.each(func(m *machine) { w.addShareUser("wiki-"+m.name, m.name, "share-"+m.name) }, "n1", "n2", "n3")
			w.await("all pods run", time.Minute, w.allRun)
			w.do(w.restartNAS)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, c.setup, func(w *world) {
				c.event(w)
				w.wantNoPageFor(12 * time.Minute)
				w.await("all pods run", time.Second, w.allRun)
			})
		})
	}
}

func TestWaitThatAUserHasChosenPagesAfterFiveMinutes(t *testing.T) {
	play(t, setup{file: oneDevice + "delay: 30m"}, func(w *world) {
		w.each(hangKubelet, "n1")
		w.wantFirstPageAfter(5 * time.Minute)
	})
}

func TestPodWithoutItsSecretOnlyWarns(t *testing.T) {
	for name, after := range map[string]func(*machine){"nothing fails": func(*machine) {}, "it is moved off a dead node": isolate} {
		t.Run(name, func(t *testing.T) {
			play(t, onlyDetach, func(w *world) {
				w.do(func() { w.addReplicas("db-typo", "n1"); w.giveOwnFault("db-typo-0", lacksSecret) })
				w.run(2 * time.Minute)
				w.each(after, "n1")
				w.wantNoPageFor(11 * time.Minute)
				w.wantGauge("ha_sidecar_overdue_waits", 1, "CannotStart")
			})
		})
	}
}

func TestAttacherIsNamedFirstAndThroughout(t *testing.T) {
	for name, trouble := range map[string]attacher{"it hangs": {down: true}, "it fails": {fails: true}} {
		for fences, s := range map[string]setup{"detach": onlyDetach, "detach and power": {detachFence: true}} {
			t.Run(name+" with "+fences, func(t *testing.T) {
				play(t, s, func(w *world) {
					w.stallDetach(trouble)
					for i := range 12 {
						if w.run(20 * time.Second); i == 6 && s.noPower {
							w.each(w.taintByHand, "n1")
						}
						o := w.outageOf("db-1")
						if !strings.HasPrefix(o.Message, "the attacher of") || trouble.fails != (o.LastError != "") || strings.Contains(o.Remedy+o.Command, "confirm") {
							t.Fatalf("the outage is %+v", o)
						}
					}
					w.awaitPage(0)
					w.do(func() { w.attacher = attacher{} })
					w.await("the pod runs", 2*time.Minute, w.allRun)
				})
			})
		}
	}
}

func TestDeniedEvictionHasItsCommandAtOnce(t *testing.T) {
	for _, after := range []time.Duration{30 * time.Second, 5 * time.Minute} {
		t.Run(after.String(), func(t *testing.T) {
			play(t, onlyDetach, func(w *world) {
				w.each(func(m *machine) { w.addBudget("db-1"); m.losePaths() }, "n1")
				w.run(after)
				w.wantDown("db-1", "kubectl delete pod -n ns db-1")
				w.do(func() { w.deleteGracefully(w.pods["db-1"]) })
				w.await("the pod runs", time.Minute, w.allRun)
			})
		})
	}
}

func TestPodThatIsNeverMovedIsDownOnADeadNode(t *testing.T) {
	type source = v1.PersistentVolumeSource
	for name, c := range map[string]struct {
		source          source
		reason, command string
	}{
		"nfs":            {source{NFS: &v1.NFSVolumeSource{Server: "nas", Path: "/"}}, "NotWatched", confirmN0},
		"iscsi":          {source{ISCSI: &v1.ISCSIPersistentVolumeSource{TargetPortal: "san"}}, "NotWatched", confirmN0},
		"a local volume": {source{Local: &v1.LocalVolumeSource{Path: "/"}}, "LocalVolume", ""},
		"local-path":     {source{HostPath: &v1.HostPathVolumeSource{Path: "/var/lib/rancher/k3s/storage/a"}}, "LocalVolume", ""},
		"TopoLVM":        {source{CSI: &v1.CSIPersistentVolumeSource{Driver: "topolvm.io", VolumeHandle: "a"}}, "LocalVolume", ""},
	} {
		for installation, s := range map[string]setup{"cluster": onlyDetach, "sidecar": {sidecar: true, idle: true, noPower: true}} {
			if s.sidecar && c.source.CSI != nil {
				continue // it is left to the installation of that driver
			}

			reason := c.reason
			if !s.sidecar && c.source.NFS != nil {
				reason = "AttachNotRequired" // it watches such a volume, but has no fence for it
			}

			t.Run(name+", "+installation, func(t *testing.T) {
				s.prepare = func(w *world) { w.keepWorkloads("files-0") }
				play(t, s, func(w *world) {
					fakeapi.Edit(w.api, "", "files-0", func(pv *v1.PersistentVolume) { pv.Spec.PersistentVolumeSource = c.source })
					w.each(isolate, "n0")

					for _, d := range []time.Duration{2 * time.Minute, 5 * time.Minute} { // By then Kubernetes has deleted the pod.
						w.run(d)
						down := w.listedOutages()
						if len(down) != 1 || down[0].Reason != reason || down[0].Command != c.command || !down[0].Pages || !w.pages() {
							t.Fatalf("the outages are %s", describeOutages(down...))
						}
						if remedy := down[0].Remedy; !strings.HasPrefix(remedy, "repair node n0") || strings.Contains(remedy, "confirm") != (c.command != "") {
							t.Errorf("the remedy is %q", remedy)
						}
					}
				})
			})
		}
	}
}

func TestNetworkIsNamedFirstIfNodesGoSilentTogether(t *testing.T) {
	for name, s := range map[string]setup{"no fence": {noPower: true}, "a storage fence": onlyDetach, "the power fence": {}} {
		t.Run(name, func(t *testing.T) {
			s.defaultLimit = true
			play(t, s, func(w *world) {
				w.run(time.Minute)
				w.each(isolate, "n0", "n1", "n2")
				w.run(3 * time.Minute)

				for _, pod := range []string{"db-0", "db-1", "db-2"} {
					if o := w.outageOf(pod); !strings.HasPrefix(o.Remedy, "3 nodes stopped responding together, so first check the network") {
						t.Errorf("the outage is %+v", o)
					}
				}
			})
		})
	}
}

func TestNetworkIsNotBlamedForNodesThatFailLongApart(t *testing.T) {
	play(t, setup{noPower: true}, func(w *world) {
		w.each(isolate, "n0")
		w.run(10 * time.Minute)
		w.each(isolate, "n1")
		w.run(3 * time.Minute)

		if o := w.outageOf("db-1"); !strings.HasPrefix(o.Remedy, "repair node n1") {
			t.Errorf("the outage is %+v", o)
		}
	})
}

func TestNoSuccessorIsPromisedForACompletedPod(t *testing.T) {
	play(t, onlyDetach, func(w *world) {
		w.each(func(m *machine) {
			w.handToOperator("db-4", knownOperator, "n1")
			w.editPod("db-4", func(pod *v1.Pod) { pod.Status.Phase = v1.PodSucceeded })
			w.shutDown(m)
		}, "n4")
		w.run(70 * time.Second) // The failure shows after 40 s, and a step is on time for 30 s.
		for range 12 {
			if w.run(10 * time.Second); w.outageOf("db-4").Name == "" || w.outageOf("db-4").Next != "" {
				t.Fatalf("the outage is %+v", w.outageOf("db-4"))
			}
		}
		w.awaitPage(time.Minute)
	})
}

func TestPodThatWaitsForADetachFromItsOwnNodePages(t *testing.T) {
	play(t, setup{detachFence: true, noPower: true, fixedPlacement: true}, func(w *world) {
		w.each(func(m *machine) {
			w.attacher.down, m.neverMounts = true, true
			w.forceDelete("db-4")
			w.editAttachment("db-4", func(va *storagev1.VolumeAttachment) { va.DeletionTimestamp = new(metav1.Now()) })
		}, "n4")
		w.awaitPage(5*time.Minute + scrapeEvery)
		w.wantDown("db-4", "the log of the driver's attacher")
	})
}

func TestNoCommandIsGivenThatOnlyUncoversAnotherObstacle(t *testing.T) {
	pause := func(w *world, m *machine) { w.annotate(m.name, volume.AnnotationPaused, "true") }
	for name, c := range map[string]struct {
		setup         setup
		obstacle      func(*world, *machine)
		also, command string
	}{
		"a pause alone":              {onlyDetach, pause, "", "kubectl annotate node n1 ha-sidecar.io/paused-"},
		"a pause and no fence":       {setup{noPower: true}, pause, "no fence", ""},
		"no fence and no other node": {setup{noPower: true}, (*world).confineToZone, "no other node", ""},
		"a cordon alone":             {setup{}, func(w *world, m *machine) { w.editNode(m.name, cordon) }, "", "kubectl uncordon n1"},
		"a cordon and a failing device": {setup{}, func(w *world, m *machine) {
			w.editNode(m.name, cordon)
			w.devices[m.name] = refuses
		}, "the power fence fails", ""},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, c.setup, func(w *world) {
				w.run(time.Minute)
				w.each(func(m *machine) { c.obstacle(w, m); hangKubelet(m) }, "n1")
				w.awaitPage(longOutagePagesWithin)
				if o := w.outageOf("db-1"); o.Command != c.command || !strings.Contains(o.Message, c.also) {
					t.Errorf("the outage is %+v", o)
				}
			})
		})
	}
}

func TestReadyPodBehindANetworkFenceStaysDown(t *testing.T) {
	prepare := func(w *world) { w.addReplicas("db-own", "n1") }
	play(t, setup{noPower: true, sidecar: true, storageFence: classfence.Network, prepare: prepare}, func(w *world) {
		w.each(func(m *machine) { w.confineToZone(m); isolate(m) }, "n1")
		w.run(2 * time.Minute)
		w.each(w.reconnect, "n1")
		w.run(2 * time.Minute)
		w.awaitPage(0)
		w.wantMention(fmt.Sprint(w.pager.current), "HeldUntilClean")
	})
}
