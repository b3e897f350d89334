package main

import (
	"crypto/sha256"
	"fmt"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

const (
	kubeletDir = "/var/lib/kubelet"
	blockDir   = kubeletDir + "/plugins/kubernetes.io/csi/volumeDevices"
)

// handle names the volume in the monitor's reports. A CSI volume's handle, PersistentVolume and pod all have the name
// of the case.
func (t *trial) handle() string {
	if t.share != nil {
		return "kubernetes.io/nfs^" + t.share.name + "/" + t.share.pod
	}
	return t.Name
}

func (t *trial) stagingPath() string {
	return fmt.Sprintf("%s/plugins/kubernetes.io/csi/%s/%x/globalmount", kubeletDir, t.driver(), sha256.Sum256([]byte(t.Name)))
}

func (t *trial) podPath() string {
	if t.share != nil {
		return filepath.Join(kubeletDir, "pods", t.share.pod, "volumes/kubernetes.io~nfs", t.share.name)
	}
	if t.fsType == "" {
		return filepath.Join(blockDir, "publish", t.Name, t.Name)
	}
	return filepath.Join(kubeletDir, "pods", t.Name, "volumes/kubernetes.io~csi", t.Name, "mount")
}

// mountPoints are in the order of unmounting.
func (t *trial) mountPoints() []string {
	if t.fsType == "" {
		return []string{t.podPath()}
	}
	return []string{t.podPath(), t.stagingPath()}
}

func (t *trial) volumeDataFiles() []string {
	if t.fsType == "" {
		return []string{filepath.Join(blockDir, t.Name, "data/vol_data.json")}
	}
	return []string{filepath.Join(t.podPath(), "../vol_data.json"), filepath.Join(t.stagingPath(), "../vol_data.json")}
}

// publish does what the kubelet and a driver do for a pod.
func publish(t *trial) {
	if t.share != nil {
		mountShare(t)
		return
	}
	if t.fsType == "" {
		t.Write(t.podPath(), "")
		t.Mount(t.source, t.podPath(), "", unix.MS_BIND, "")
	} else {
		t.Mount(t.source, t.Mkdir(t.stagingPath()), t.fsType, 0, t.options)
		t.Mount(t.stagingPath(), t.Mkdir(t.podPath()), "", unix.MS_BIND, "")
	}
	for _, file := range t.volumeDataFiles() {
		t.Write(file, fmt.Sprintf(`{"driverName":%q,"volumeHandle":%q,"specVolID":%[2]q}`, t.driver(), t.Name))
	}
}

// unmount returns once the volume has left the mount table. The call itself may hang for longer.
func unmount(flags int) step {
	return func(t *trial) {
		for _, path := range t.mountPoints() {
			failed := make(chan error, 1)
			go func() { failed <- unix.Unmount(path, flags) }()
			t.Await("the unmount of "+path, func() bool {
				select {
				case err := <-failed:
					t.Checkf(err, "unmounting %s", path)
				default:
				}
				return !strings.Contains(t.Read("/proc/self/mountinfo"), path+" ")
			})
		}
	}
}

// forgetVolume does what the kubelet does once it finds nothing mounted.
func forgetVolume(t *trial) {
	for _, file := range t.volumeDataFiles() {
		t.Remove(file)
	}
}
