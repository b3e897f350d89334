package mount

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/projected"
)

// kubeletDir in a hostPath stands for the root directory of this node.
const kubeletDir = "/var/lib/kubelet"

// local gives the path of a volume that needs no driver; ok is false for one
// that does.
func (m *Manager) local(ctx context.Context, pod *v1.Pod, vol *v1.Volume) (path string, ok bool, err error) {
	src := vol.VolumeSource
	switch {
	case src.PersistentVolumeClaim != nil, src.Ephemeral != nil:
		return "", false, nil
	case src.HostPath != nil:
		path, err = m.hostPath(src.HostPath)
		return path, true, err
	case src.EmptyDir != nil:
		path, err = m.ownDir(pod.UID, "empty-dir", vol.Name)
		return path, true, err
	case projected.Source(vol) != nil:
		path, err = m.project(ctx, pod, vol)
		return path, true, err
	}
	return "", true, fmt.Errorf("volume %s is of a kind that the virtual node does not support", vol.Name)
}

func (m *Manager) ownDir(uid types.UID, kind, name string) (string, error) {
	path := filepath.Join(m.podVolumesDir(uid), kind, name)
	// Other users of the machine must not read tokens and secrets.
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.MkdirAll(path, 0o777)); err != nil {
		return "", fmt.Errorf("making volume %s: %w", name, err)
	}
	return path, nil
}

// Refresh updates the files that a running pod has from the API server. Calls of Refresh and
// Mount for one pod must not overlap.
func (m *Manager) Refresh(ctx context.Context, pod *v1.Pod) error {
	var errs []error
	for i := range pod.Spec.Volumes {
		if vol := &pod.Spec.Volumes[i]; projected.Source(vol) != nil {
			_, err := m.project(ctx, pod, vol)
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

func (m *Manager) project(ctx context.Context, pod *v1.Pod, vol *v1.Volume) (string, error) {
	dir, err := m.ownDir(pod.UID, "api-objects", vol.Name)
	if err != nil {
		return "", err
	}
	m.mu.Lock()
	v := m.projected[dir]
	if v == nil {
		v = &projected.Volume{Client: m.cfg.Client, Source: projected.Source(vol), Dir: dir}
		m.projected[dir] = v
	}
	m.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, m.cfg.APITimeout)
	defer cancel()
	if err := v.Sync(ctx, pod, m.cfg.Clock.Now()); err != nil {
		if !v.Written() {
			return "", fmt.Errorf("volume %s: %w", vol.Name, err)
		}
		klog.FromContext(ctx).Info("Refreshing a volume failed, keeping its files", "volume", vol.Name, "err", err)
	}
	return dir, nil
}

func (m *Manager) hostPath(src *v1.HostPathVolumeSource) (path string, err error) {
	if !filepath.IsAbs(src.Path) {
		return "", fmt.Errorf("hostPath %q is not absolute", src.Path)
	}
	path = filepath.Clean(src.Path)
	if rest, ok := strings.CutPrefix(path+"/", kubeletDir+"/"); ok {
		path = filepath.Join(m.cfg.Root, rest)
	}
	info, err := os.Stat(path)
	switch kind, missing := ptr.Deref(src.Type, v1.HostPathUnset), errors.Is(err, os.ErrNotExist); {
	case kind == v1.HostPathDirectoryOrCreate, kind == v1.HostPathUnset && missing:
		err = os.MkdirAll(path, 0o755)
	case kind == v1.HostPathFileOrCreate && missing:
		err = os.WriteFile(path, nil, 0o644)
	case kind == v1.HostPathDirectory && err == nil && !info.IsDir():
		err = fmt.Errorf("%s is not a directory", path)
	}
	if err != nil {
		return "", fmt.Errorf("hostPath: %w", err)
	}
	return path, nil
}

func (m *Manager) podVolumesDir(uid types.UID) string {
	return filepath.Join(m.cfg.Root, "pods", string(uid), "volumes")
}
