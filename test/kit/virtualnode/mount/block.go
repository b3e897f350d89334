package mount

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	v1 "k8s.io/api/core/v1"
)

func isBlock(pv *v1.PersistentVolume) bool {
	return pv.Spec.VolumeMode != nil && *pv.Spec.VolumeMode == v1.PersistentVolumeBlock
}

// checkMode refuses a device that a container mounts, and a filesystem that it uses as a device.
func checkMode(pod *v1.Pod, name string, pv *v1.PersistentVolume) error {
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		if isBlock(pv) && slices.ContainsFunc(c.VolumeMounts, func(m v1.VolumeMount) bool { return m.Name == name }) {
			return fmt.Errorf("volume %s is a block device: list it in volumeDevices of container %s", pv.Name, c.Name)
		}
		if !isBlock(pv) && slices.ContainsFunc(c.VolumeDevices, func(d v1.VolumeDevice) bool { return d.Name == name }) {
			return fmt.Errorf("volume %s is a filesystem: list it in volumeMounts of container %s", pv.Name, c.Name)
		}
	}
	return nil
}

// blockPath is a path in the kubelet's directory for raw block volumes.
func (m *Manager) blockPath(elements ...string) string {
	return filepath.Join(m.cfg.Root, pluginsDir, "volumeDevices", filepath.Join(elements...))
}

// forgetBlock removes what publish has created for a raw block volume, if the volume is one.
func (m *Manager) forgetBlock(pv string) error {
	if err := os.Remove(m.blockPath(pv, "data", recordFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("removing the state of block volume %s: %w", pv, err)
	}
	for _, dir := range []string{m.blockPath(pv, "data"), m.blockPath(pv), m.blockPath("publish", pv)} {
		_ = os.Remove(dir) // Not empty: not ours to remove.
	}
	return nil
}
