package mount

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/process"
)

// record is a volume's state on disk. It is written before each call, so that the call can be undone after
// a crash.
type record struct {
	// These fields have the kubelet's names, because other programs on the node read the file.
	volumeData
	// StagingPath is empty for a driver that does not stage.
	StagingPath string `json:"stagingPath,omitempty"`
	// Staged is true from NodeStageVolume's success until NodeUnstageVolume is
	// about to be called.
	Staged         bool              `json:"staged,omitempty"`
	PublishContext map[string]string `json:"publishContext,omitempty"`
	// Publications is nil as long as nothing is on disk.
	Publications map[types.UID]publication `json:"publications,omitempty"`
	// NotAttachable is true for a driver whose volumes are never attached.
	NotAttachable bool `json:"notAttachable,omitempty"`
}

// volumeData names the volume that a directory is for.
type volumeData struct {
	Driver string        `json:"driverName"`
	Handle volume.Handle `json:"volumeHandle"`
	PV     string        `json:"specVolID"`
}

// publication is the volume at one pod.
type publication struct {
	// Name is the pod's own name of the volume.
	Name string `json:"name"`
	Path string `json:"path"`
	// Published is true once NodePublishVolume succeeded.
	Published bool `json:"published,omitempty"`
}

func (r *record) unique() v1.UniqueVolumeName { return volume.UniqueName(r.Driver, r.Handle) }

// recordFile and pluginsDir are the kubelet's names, too.
const (
	recordFile = "vol_data.json"
	pluginsDir = "plugins/kubernetes.io/csi"
)

// volumeDir is named by a hash: a handle is opaque and never part of a path.
func (m *Manager) volumeDir(driver string, handle volume.Handle) string {
	sum := sha256.Sum256([]byte(handle))
	return filepath.Join(m.cfg.Root, pluginsDir, driver, fmt.Sprintf("%x", sum))
}

func (m *Manager) save(rec *record) error {
	dir := m.volumeDir(rec.Driver, rec.Handle)
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return fmt.Errorf("making the directory of volume %s: %w", rec.PV, err)
	}
	if err := process.WriteJSON(filepath.Join(dir, recordFile), rec); err != nil {
		return fmt.Errorf("saving the state of volume %s: %w", rec.PV, err)
	}
	return nil
}

// forget removes the record and its empty directories. It never recurses, because files left in a staging
// path are user data.
func (m *Manager) forget(rec *record) error {
	if err := m.forgetBlock(rec.PV); err != nil {
		return err
	}
	dir := m.volumeDir(rec.Driver, rec.Handle)
	if err := os.Remove(filepath.Join(dir, recordFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("removing the state of volume %s: %w", rec.PV, err)
	}
	if rec.StagingPath != "" {
		_ = os.Remove(rec.StagingPath) // The driver may have removed it, or not.
	}
	_ = os.Remove(dir)
	return nil
}

// load reads all records.
func (m *Manager) load() ([]*record, error) {
	paths, err := filepath.Glob(filepath.Join(m.cfg.Root, pluginsDir, "*", "*", recordFile))
	if err != nil {
		return nil, err
	}
	var out []*record
	for _, path := range paths {
		rec := &record{}
		if err := process.ReadJSON(path, rec); err != nil {
			return nil, fmt.Errorf("reading the state of a volume: %w", err)
		}
		if rec.Publications == nil {
			rec.Publications = map[types.UID]publication{}
		}
		out = append(out, rec)
	}
	return out, nil
}
