// Package projected fills the volumes whose files come from the API server: projected, configMap,
// secret and downwardAPI.
package projected

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/utils/ptr"
)

// refreshInterval is how often the objects of a volume are read again, as by the kubelet.
const refreshInterval = time.Minute

// Source returns any of the four kinds of volume as a projected one, and nil for other kinds.
func Source(vol *v1.Volume) *v1.ProjectedVolumeSource {
	one := func(mode *int32, p v1.VolumeProjection) *v1.ProjectedVolumeSource {
		return &v1.ProjectedVolumeSource{DefaultMode: mode, Sources: []v1.VolumeProjection{p}}
	}
	if s := vol.ConfigMap; s != nil {
		return one(s.DefaultMode, v1.VolumeProjection{ConfigMap: &v1.ConfigMapProjection{
			LocalObjectReference: s.LocalObjectReference, Items: s.Items, Optional: s.Optional,
		}})
	}
	if s := vol.Secret; s != nil {
		return one(s.DefaultMode, v1.VolumeProjection{Secret: &v1.SecretProjection{
			LocalObjectReference: v1.LocalObjectReference{Name: s.SecretName}, Items: s.Items, Optional: s.Optional,
		}})
	}
	if s := vol.DownwardAPI; s != nil {
		return one(s.DefaultMode, v1.VolumeProjection{DownwardAPI: &v1.DownwardAPIProjection{Items: s.Items}})
	}
	return vol.Projected
}

// Volume is one volume of one pod. It is not safe for concurrent use.
type Volume struct {
	Client kubernetes.Interface
	Source *v1.ProjectedVolumeSource
	// Dir exists, and has no other files.
	Dir string

	due      time.Time
	metadata string           // the pod's labels and annotations at the last write
	tokens   map[string]token // by path
}

// Written reports whether Sync has ever succeeded.
func (v *Volume) Written() bool { return !v.due.IsZero() }

// Sync writes the files if they are due, or if the pod's labels or annotations have changed. If
// an object cannot be read, the files stay as they are.
func (v *Volume) Sync(ctx context.Context, pod *v1.Pod, now time.Time) error {
	metadata := fmt.Sprint(pod.Labels, pod.Annotations)
	if now.Before(v.due) && metadata == v.metadata {
		return nil
	}
	wanted := files{}
	for _, source := range v.Source.Sources {
		if err := v.read(ctx, pod, source, now, wanted); err != nil {
			return err
		}
	}
	if err := v.write(wanted); err != nil {
		return fmt.Errorf("writing the files: %w", err)
	}
	v.due, v.metadata = now.Add(refreshInterval), metadata
	return nil
}

// write replaces each changed file atomically, and removes those that are no longer wanted.
func (v *Volume) write(wanted files) error {
	dir, err := os.OpenRoot(v.Dir)
	if err != nil {
		return err
	}
	defer func() { _ = dir.Close() }()
	const temporary = "..new" // The API allows no such path.
	keep := map[string]bool{}
	for path, f := range wanted {
		keep[filepath.Clean(path)] = true
		if old, err := dir.ReadFile(path); err == nil && bytes.Equal(old, f.content) {
			continue
		}
		mode := fs.FileMode(ptr.Deref(f.mode, ptr.Deref(v.Source.DefaultMode, v1.ProjectedVolumeSourceDefaultMode)))
		if err := errors.Join(dir.MkdirAll(filepath.Dir(path), 0o755), dir.WriteFile(temporary, f.content, 0o600), dir.Chmod(temporary, mode)); err != nil {
			return err
		}
		if err := dir.Rename(temporary, path); err != nil {
			return err
		}
	}
	return fs.WalkDir(dir.FS(), ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || keep[path] {
			return err
		}
		return dir.Remove(path)
	})
}
