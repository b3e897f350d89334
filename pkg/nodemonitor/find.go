package nodemonitor

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// host finds and examines the driver's volumes on this machine.
type host struct {
	driver     string
	kubeletDir string
	writeProbe bool
	asker      VolumeAsker
	// sys and proc are where these filesystems are, and dev where the device files are.
	sys, proc, dev string
	// mounts reads the mount table.
	mounts func() ([]*mountinfo.Info, error)
	known  knownFilesystems
}

// place is one place where a pod has a volume.
type place struct {
	// path is the mount point, or the device file of a raw block volume.
	path string
	// mount is what is mounted there; nil for a raw block volume.
	mount *mountinfo.Info
	// staging is where the volume is mounted for all pods of the node; empty if not known.
	staging string
}

// volumeData is what the kubelet keeps about a CSI volume in vol_data.json.
type volumeData struct {
	DriverName   string `json:"driverName"`
	VolumeHandle string `json:"volumeHandle"`
	SpecVolID    string `json:"specVolID"`
}

// Where the kubelet has CSI volumes, below its directory.
const (
	volumeDataFile = "vol_data.json"
	csiPlugins     = "plugins/kubernetes.io/csi"
	blockVolumes   = csiPlugins + "/volumeDevices"
)

// volumes finds the places of the driver's volumes that pods have. A place where nothing is
// mounted yet, or no longer, is left out.
func (h *host) volumes() (map[volume.Handle][]place, error) {
	mounts, err := h.mountTable()
	if err != nil {
		return nil, err
	}
	found := map[volume.Handle][]place{}
	files, err := find(h.kubeletDir, "pods", "*", "volumes/kubernetes.io~csi", "*", volumeDataFile)
	if err != nil {
		return nil, fmt.Errorf("finding volumes: %w", err)
	}
	var foreign []*mountinfo.Info
	for _, file := range files {
		data, err := h.readData(file)
		if err != nil {
			return nil, err
		}
		path := filepath.Join(filepath.Dir(file), "mount")
		if mount := mounts[path]; data != nil && mount != nil {
			handle := volume.Handle(data.VolumeHandle)
			found[handle] = append(found[handle], place{path: path, mount: mount, staging: filepath.Join(h.stagingDir(handle), "globalmount")})
		} else if mount != nil {
			foreign = append(foreign, mount)
		}
	}
	h.known.update(found, foreign)
	return found, h.blockVolumes(found)
}

// blockVolumes adds the raw block volumes to found.
func (h *host) blockVolumes(found map[volume.Handle][]place) error {
	files, err := find(h.kubeletDir, blockVolumes, "*", "data", volumeDataFile)
	if err != nil {
		return fmt.Errorf("finding block volumes: %w", err)
	}
	for _, file := range files {
		data, err := h.readData(file)
		if err != nil {
			return err
		}
		if data == nil {
			continue
		}
		name := filepath.Base(filepath.Dir(filepath.Dir(file)))
		devices, err := find(h.kubeletDir, blockVolumes, "publish", name, "*")
		if err != nil {
			return fmt.Errorf("finding the devices of a block volume: %w", err)
		}
		for _, path := range devices {
			handle := volume.Handle(data.VolumeHandle)
			found[handle] = append(found[handle], place{path: path, staging: filepath.Join(h.kubeletDir, blockVolumes, "staging", name)})
		}
	}
	return nil
}

// staged reports whether the kubelet has not unstaged the volume yet, or that is not known.
func (h *host) staged(handle volume.Handle) bool {
	_, err := os.Lstat(filepath.Join(h.stagingDir(handle), volumeDataFile))
	return !gone(err)
}

func (h *host) stagingDir(handle volume.Handle) string {
	return filepath.Join(h.kubeletDir, csiPlugins, h.driver, fmt.Sprintf("%x", sha256.Sum256([]byte(handle))))
}

// readData reads the kubelet's data of a volume; nil if it is another driver's, or the kubelet
// is writing or removing the file.
func (h *host) readData(file string) (*volumeData, error) {
	content, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("reading the kubelet's data of a volume: %w", err)
	}
	var data volumeData
	if json.Unmarshal(content, &data) != nil || data.DriverName != h.driver || data.VolumeHandle == "" {
		return nil, nil //nolint:nilerr // half written
	}
	return &data, nil
}

// mountTable has what is mounted on top at each path.
func (h *host) mountTable() (map[string]*mountinfo.Info, error) {
	list, err := h.mounts()
	if err != nil {
		return nil, fmt.Errorf("reading the mount table: %w", err)
	}
	table := make(map[string]*mountinfo.Info, len(list))
	for _, mount := range list {
		table[mount.Mountpoint] = mount
	}
	return table, nil
}

// find lists the files at a path of which some elements are "*". Unlike filepath.Glob it returns
// the errors of reading directories: what cannot be read is not absent.
func find(elements ...string) ([]string, error) {
	paths := []string{""}
	for _, element := range elements {
		var next []string
		for _, path := range paths {
			if element != "*" {
				next = append(next, filepath.Join(path, element))
				continue
			}
			entries, err := os.ReadDir(path)
			if err != nil && !gone(err) {
				return nil, fmt.Errorf("reading a directory: %w", err)
			}
			for _, entry := range entries {
				next = append(next, filepath.Join(path, entry.Name()))
			}
		}
		paths = next
	}
	var existing []string
	for _, path := range paths {
		if _, err := os.Lstat(path); err == nil {
			existing = append(existing, path)
		} else if !gone(err) {
			return nil, fmt.Errorf("checking for a file: %w", err)
		}
	}
	return existing, nil
}

func gone(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ESRCH)
}
