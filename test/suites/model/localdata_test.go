package model

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// This file has the data that is only on one machine, and that a power-off would lose.

const (
	longhorn        = "driver.longhorn.io"
	allowLostWrites = "ha-sidecar.io/allow-lost-writes"
)

func mountHostPath(path string, kind v1.HostPathType) func(*v1.Pod) {
	return func(pod *v1.Pod) {
		source := v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{Path: path, Type: &kind}}
		pod.Spec.Volumes = append(pod.Spec.Volumes, v1.Volume{Name: "host", VolumeSource: source})
		pod.Spec.Containers[0].VolumeMounts = append(pod.Spec.Containers[0].VolumeMounts, v1.VolumeMount{Name: "host", MountPath: "/host"})
	}
}

func TestStopThatErasesDisksSparesAMachineWithData(t *testing.T) {
	neighbour := func(owner, path string, kind v1.HostPathType, edits ...func(*v1.Pod)) func(*world) {
		return func(w *world) {
			pod := newPod("neighbour", "n1", owner)
			mountHostPath(path, kind)(pod)
			for _, edit := range edits {
				edit(pod)
			}
			w.api.Add(pod)
		}
	}
	readOnly := func(pod *v1.Pod) { pod.Spec.Containers[0].VolumeMounts[0].ReadOnly = true }
	hasFailed := func(pod *v1.Pod) { pod.Status.Phase = v1.PodFailed }
	waitsFor := func(labels map[string]string) func(*v1.Pod) {
		return func(pod *v1.Pod) {
			pod.Spec.NodeName = ""
			pod.Spec.NodeSelector = labels
			pod.Spec.SchedulingGates = []v1.PodSchedulingGate{{Name: "example.com/wait"}}
		}
	}
	waitsForN1 := func(w *world) {
		hostname := map[string]string{v1.LabelHostname: "n1"}
		w.editNode("n1", func(node *v1.Node) { node.Labels = hostname })
		neighbour("ReplicaSet", "/mnt/db", v1.HostPathUnset, waitsFor(hostname))(w)
	}
	claimsHostPath := func(w *world) {
		w.addClaim("pg", "manual", v1.ReadWriteOnce)
		fakeapi.Edit(w.api, "", "pg", func(pv *v1.PersistentVolume) {
			pv.Spec.PersistentVolumeSource = v1.PersistentVolumeSource{HostPath: &v1.HostPathVolumeSource{Path: "/mnt/data"}}
		})
		pod := newPodWithClaim("pg", "n1", "StatefulSet", "pg")
		setRunning(pod, true)
		w.api.Add(pod)
	}
	runs := func(driver string) func(*world) {
		return func(w *world) {
			fakeapi.Edit(w.api, "", "n1", func(node *storagev1.CSINode) {
				node.Spec.Drivers = append(node.Spec.Drivers, storagev1.CSINodeDriver{Name: driver, NodeID: "n1"})
			})
		}
	}

	for name, tc := range map[string]struct {
		prepare    func(*world)
		localDisks string
		spared     bool
	}{
		"a database":               {neighbour("StatefulSet", "/mnt/nvme/db", v1.HostPathDirectory), "", true},
		"an OSD":                   {neighbour("ReplicaSet", "/var/lib/rook/osd0", v1.HostPathUnset), "", true},
		"a raw device":             {neighbour("StatefulSet", "/dev/nvme1n1", v1.HostPathBlockDev), "", true},
		"a name like /var/run":     {neighbour("StatefulSet", "/var/runner", v1.HostPathUnset), "", true},
		"a Docker volume":          {neighbour("StatefulSet", "/var/lib/docker/volumes/pg", v1.HostPathUnset), "", true},
		"a claim on a hostPath":    {claimsHostPath, "", true},
		"a pod that has failed":    {neighbour("Job", "/mnt/backups", v1.HostPathUnset, hasFailed), "", true},
		"a pod that waits for it":  {waitsForN1, "", true},
		"a pod that waits for any": {neighbour("ReplicaSet", "/mnt/db", v1.HostPathUnset, waitsFor(nil)), "", false},
		"a debugger":               {neighbour("Job", "/", v1.HostPathUnset, hasFailed), "", false},
		"Longhorn":                 {runs(longhorn), "", true},
		"Ceph":                     {runs("rook-ceph.rbd.csi.ceph.com"), "", true},
		"EBS":                      {runs(ebs), "", false},
		"a DaemonSet":              {neighbour("DaemonSet", "/var/lib/agent", v1.HostPathDirectory), "", false},
		"a socket":                 {neighbour("ReplicaSet", "/var/run/docker.sock", v1.HostPathUnset), "", false},
		"a GPU":                    {neighbour("ReplicaSet", "/dev/nvidia0", v1.HostPathCharDev), "", false},
		"a path that is only read": {neighbour("StatefulSet", "/mnt/models", v1.HostPathDirectory, readOnly), "", false},
		"the disks are kept":       {neighbour("StatefulSet", "/mnt/db", v1.HostPathDirectory), ", localDisks: kept", false},
		"the loss is accepted":     {runs(longhorn), ", localDisks: expendable", false},
	} {
		t.Run(name, func(t *testing.T) {
			file := `devices: [{providerID: "aws://{{id}}", agent: sh, parameters: {plug: "{{id}}"}` + tc.localDisks + `}]`
			play(t, setup{platform: "aws", file: file, prepare: tc.prepare}, func(w *world) {
				w.run(time.Minute)
				forecast := w.forecast("db-1").DeadNode
				w.cut("n1")
				if !tc.spared {
					w.awaitTaint("n1")
					return
				}

				w.wantRefusal(forecast, "localDisks: expendable")
				w.wantOnlyWriter("db-1", "n1")
				w.wantSwitched()
				w.wantMention(w.outageOf("db-1"), "do not switch off")
			})
		})
	}
}

func TestSilentMachineIsNotSwitchedOffUnderWritesThatOnlyItHas(t *testing.T) {
	for name, tc := range map[string]struct {
		setup setup
		fault func(*world)
	}{
		"a partition":               {setup{}, func(w *world) { w.each(isolate, "n1") }},
		"a partition, by the Lease": {setup{commonFlags: quickest}, func(w *world) { w.each(isolate, "n1") }},
		"beside a sidecar":          {setup{sidecar: true}, func(w *world) { w.each(isolate, "n1") }},
		"the network returns before the kubelet": {setup{}, func(w *world) {
			w.each(isolate, "n1")
			w.run(2 * time.Minute)
			w.each(func(m *machine) { m.isolated = false }, "n1")
		}},
		"a new leader finds it answering": {setup{}, func(w *world) {
			w.each(isolate, "n1")
			w.run(2 * time.Minute)
			w.each(func(m *machine) { m.isolated = false }, "n1")
			w.do(func() { w.kill(20 * time.Second) })
		}},
		"the move is for a neighbour": {setup{}, func(w *world) {
			w.do(func() { w.addWorkload("files-1", "n1", filesDriver) })
			w.await("all pods run", time.Minute, w.allRun)
			w.each(isolate, "n1")
		}},
	} {
		t.Run(name, func(t *testing.T) {
			tc.setup.driver = longhorn
			play(t, tc.setup, func(w *world) {
				w.run(time.Minute)
				w.wantRefusal(w.forecast("db-1").DeadNode, "annotate StorageClass "+longhorn+" "+allowLostWrites)

				tc.fault(w)
				w.awaitPage(2*time.Minute + scrapeEvery)
				w.wantOnlyWriter("db-1", "n1")
				w.wantSwitched()
				if o := w.outageOf("db-1"); o.Command != "" {
					t.Errorf("status advises %q", o.Command)
				}
				w.wantMention(w.outageOf("db-1"), "do not switch off")
				w.wantEvent("db-1", allowLostWrites)

				w.do(func() { w.annotateClasses(allowLostWrites, "true") })
				w.await("the pods run elsewhere", time.Minute, w.allRun)
			})
		})
	}
}

func TestForcedDeletionSwitchesNoLocalReplicaOff(t *testing.T) {
	play(t, setup{driver: longhorn}, func(w *world) {
		w.run(time.Minute)
		w.each(isolate, "n1")
		w.run(2 * time.Minute)

		w.do(func() { w.forceDelete("db-1") })
		w.run(3 * time.Minute)
		w.wantSwitched()
	})
}

func TestStatusWithoutALeaderAdvisesNoLoss(t *testing.T) {
	hostPathOfAnotherTenant := func(w *world) {
		pod := newPod("osd", "n1", "StatefulSet")
		pod.Namespace = "other"
		mountHostPath("/mnt/db", v1.HostPathDirectory)(pod)
		w.api.Add(pod)
	}

	for name, s := range map[string]setup{
		"Longhorn":   {driver: longhorn},
		"a hostPath": {platform: "aws", noPower: true, prepare: hostPathOfAnotherTenant},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, s, func(w *world) {
				w.run(time.Minute)
				w.each(isolate, "n1")
				w.do(func() { w.kill(time.Hour) })
				w.run(3 * time.Minute)

				outages := w.readNamespaceWithoutLeader(namespace)
				if len(outages) != 1 || outages[0].Command != "" {
					t.Errorf("the outages are %+v, want one without a command", outages)
				}
				w.wantMention(outages, "do not switch off")
				if others := w.readNamespaceWithoutLeader("other"); len(others) > 0 {
					t.Errorf("another namespace has the outages %+v", others)
				}
			})
		})
	}
}

func TestMachineWithALocalReplicaIsFencedIfItLosesNoWrites(t *testing.T) {
	for name, fault := range map[string]func(*world, *machine){
		"its kubelet exits": func(_ *world, m *machine) { stopKubelet(m) },
		"its kubelet hangs": func(_ *world, m *machine) { hangKubelet(m) },
		"it is off":         (*world).shutDown,
	} {
		t.Run(name, func(t *testing.T) {
			s := onVMs(requireProof + rightVMs)
			s.driver = longhorn
			play(t, s, func(w *world) {
				w.run(time.Minute)
				if o := w.forecast("db-1").Stopped; o.Result != status.Moves {
					t.Errorf("the forecast is %+v", o)
				}

				w.each(func(m *machine) { fault(w, m) }, "n1")
				w.await("the pod runs elsewhere", 3*time.Minute, w.allRun)
			})
		})
	}
}

func TestDiskWithoutAnFSTypeIsKnownByItsMonitor(t *testing.T) {
	for name, s := range map[string]setup{"power": {}, "network": withNetwork} {
		t.Run(name, func(t *testing.T) {
			s.nodeMonitor = true
			s.prepare = func(w *world) {
				modes := []v1.PersistentVolumeAccessMode{v1.ReadWriteMany}
				fakeapi.Edit(w.api, "", "db-1", func(pv *v1.PersistentVolume) { pv.Spec.AccessModes = modes })
				fakeapi.Edit(w.api, namespace, "db-1", func(claim *v1.PersistentVolumeClaim) { claim.Spec.AccessModes = modes })
			}
			play(t, s, func(w *world) {
				w.do(func() {
					second := newPodWithClaim("backup", "n1", "StatefulSet", "db-1")
					setRunning(second, true)
					w.api.Add(second)
				})
				w.run(time.Minute)
				if o := w.forecastOfFence("db-1"); o.Reason != "SharedDisk" {
					t.Errorf("the forecast is %+v", o)
				}

				w.each(isolate, "n1")
				w.do(func() { w.kill(time.Second) })
				w.wantOnlyWriter("db-1", "n1")
				w.wantSwitched()
			})
		})
	}
}

func TestDiskIsStillKnownRightAfterAReboot(t *testing.T) {
	play(t, setup{nodeMonitor: true, prepare: func(w *world) { w.addSharedDisk("n1") }}, func(w *world) {
		w.run(time.Minute)
		w.each(w.reboot, "n1")
		w.run(18 * time.Second)

		w.each(isolate, "n1")
		w.run(3 * time.Minute)
		w.wantSwitched()
	})
}
