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
