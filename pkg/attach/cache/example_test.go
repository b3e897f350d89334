package cache_test

import (
	"fmt"
	"log"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/attach/cache"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// A volume is attached to node-1, and its pod is now on node-2. The two states differ by a detach and an attach.
func Example() {
	drivers := volume.NewVolumePluginMgr("csi.example.com")
	actual := cache.NewActualStateOfWorld(drivers, cache.WithMode(cache.Modern))
	desired := cache.NewDesiredStateOfWorld(drivers)
	disk := &volume.Spec{PersistentVolume: &v1.PersistentVolume{Spec: v1.PersistentVolumeSpec{
		PersistentVolumeSource: v1.PersistentVolumeSource{CSI: &v1.CSIPersistentVolumeSource{Driver: "csi.example.com", VolumeHandle: "disk-7"}},
	}}}

	if _, err := actual.AddVolumeNode(disk, "node-1", "/dev/sdb"); err != nil {
		log.Fatal(err)
	}
	desired.AddNode("node-2")
	if _, err := desired.AddPod("db-0", &v1.Pod{}, disk, "node-2"); err != nil {
		log.Fatal(err)
	}

	for _, attached := range actual.GetAttachedVolumes() {
		if !desired.VolumeExists(attached.VolumeName, attached.NodeName) {
			fmt.Println("detach", attached.VolumeName, "from", attached.NodeName)
		}
	}
	for _, wanted := range desired.GetVolumesToAttach() {
		if !actual.VolumeNodeExists(wanted.VolumeName, wanted.NodeName) {
			fmt.Println("attach", wanted.VolumeName, "to", wanted.NodeName)
		}
	}
	// Output:
	// detach kubernetes.io/csi/csi.example.com^disk-7 from node-1
	// attach kubernetes.io/csi/csi.example.com^disk-7 to node-2
}
