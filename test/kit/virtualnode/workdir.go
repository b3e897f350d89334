package virtualnode

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/mountns"
)

// containerMount is a volumeMount or a volumeDevice, with its paths.
type containerMount struct {
	mountns.Mount
	volume string
}

func containerMounts(c *v1.Container, volumes map[string]string) (out []containerMount, err error) {
	mounts := slices.Clone(c.VolumeMounts)
	for _, device := range c.VolumeDevices {
		mounts = append(mounts, v1.VolumeMount{Name: device.Name, MountPath: device.DevicePath})
	}
	if err := checkMounts(mounts); err != nil {
		return nil, err
	}
	for _, m := range mounts {
		source, ok := volumes[m.Name]
		if !ok {
			return nil, fmt.Errorf("container %s mounts volume %s, which the pod does not have", c.Name, m.Name)
		}
		if source, err = subPath(source, &m); err != nil {
			return nil, err
		}
		out = append(out, containerMount{volume: m.Name, Mount: mountns.Mount{
			Source: source, Target: filepath.Join("/", m.MountPath), ReadOnly: m.ReadOnly, Propagation: ptr.Deref(m.MountPropagation, ""),
		}})
	}
	return out, nil
}

// linkMounts makes every mountPath a symbolic link below root, so that ./data is the volume at
// /data with a mount namespace and without.
func linkMounts(root string, mounts []containerMount, to func(containerMount) string) error {
	if err := os.MkdirAll(root, 0o755); err != nil {
		return fmt.Errorf("making the working directory: %w", err)
	}
	for _, m := range mounts {
		if err := link(to(m), inside(root, m.Target)); err != nil {
			return fmt.Errorf("mounting volume %s: %w", m.volume, err)
		}
	}
	return nil
}

// prepareWorkDir gives a container without a mount namespace its volumes below root. It returns
// the directory to start in.
func prepareWorkDir(root string, c *v1.Container, volumes map[string]string) (string, error) {
	mounts, err := containerMounts(c, volumes)
	if err != nil {
		return "", err
	}
	if err := linkMounts(root, mounts, func(m containerMount) string { return m.Source }); err != nil {
		return "", err
	}
	if c.WorkingDir == "" {
		return root, nil
	}
	dir := inside(root, c.WorkingDir)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", fmt.Errorf("making the working directory: %w", err)
	}
	return dir, nil
}

// inside maps a path of the container to one below root; .. cannot leave it.
func inside(root, path string) string { return filepath.Join(root, filepath.Join("/", path)) }

// checkMounts refuses one mount inside another: through a link, the inner one
// would be made inside the outer volume.
func checkMounts(mounts []v1.VolumeMount) error {
	for i := range mounts {
		if filepath.Join("/", mounts[i].MountPath) == "/" {
			return fmt.Errorf("mountPath %q is the root", mounts[i].MountPath)
		}
		for j := range mounts {
			outer, inner := filepath.Join("/", mounts[i].MountPath), filepath.Join("/", mounts[j].MountPath)
			if i != j && (inner == outer || strings.HasPrefix(inner, outer+"/")) {
				return fmt.Errorf("mountPath %s is inside %s, which the virtual node does not support", inner, outer)
			}
		}
	}
	return nil
}

func subPath(target string, mount *v1.VolumeMount) (string, error) {
	if mount.SubPathExpr != "" {
		return "", fmt.Errorf("volume %s: subPathExpr is not supported", mount.Name)
	}
	if mount.SubPath == "" {
		return target, nil
	}
	if !filepath.IsLocal(mount.SubPath) {
		return "", fmt.Errorf("volume %s: subPath %q leaves the volume", mount.Name, mount.SubPath)
	}
	volume, err := os.OpenRoot(target) // It follows no link out of the volume.
	if err != nil {
		return "", fmt.Errorf("volume %s: %w", mount.Name, err)
	}
	defer func() { _ = volume.Close() }()
	if _, err = volume.Stat(mount.SubPath); errors.Is(err, os.ErrNotExist) {
		err = volume.MkdirAll(mount.SubPath, 0o755)
	}
	if err != nil {
		return "", fmt.Errorf("volume %s: making subPath: %w", mount.Name, err)
	}
	return filepath.Join(target, mount.SubPath), nil
}

// link makes path a link to target, replacing an earlier link and nothing else.
func link(target, path string) error {
	if current, err := os.Readlink(path); err == nil {
		if current == target {
			return nil
		}
		if err := os.Remove(path); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.Symlink(target, path)
}
