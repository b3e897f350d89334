package nodemonitor

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// host finds and checks the driver's volumes on this machine.
type host struct {
	drivers    volume.Drivers
	kubeletDir string
	// podUID is that of this process's pod; empty if unknown.
	podUID     string
	node       string
	writeProbe bool
	asker      VolumeAsker
	// sys, proc and dev are the paths of /sys, /proc and /dev.
	sys, proc, dev string
	// cephSources is the last result of findCephSources.
	cephSources []string
	// mounts reads the mount table.
	mounts func() ([]*mountinfo.Info, error)
	// mapTable reads the table of a device-mapper device.
	mapTable func(uuid string) (string, error)
	known    knownFilesystems
	// current has the mounts whose pods use no earlier mount of the volume. Only volumes uses it.
	current sets.Set[podMount]
}

// target is a path at which a volume is published for a pod.
type target struct {
	// path is the mount point, or the device file of a raw block volume.
	path string
	// mount is what is mounted there; nil for a raw block volume.
	mount *mountinfo.Info
	// staging is the volume's staging path; empty if unknown.
	staging string
	// stagedReadOnly is true if the driver's own mount of the filesystem is read-only.
	stagedReadOnly bool
	// replaced are earlier mounts of the volume that the pod's containers still use.
	replaced []target
	// inContainer is true for such a mount. Its path leads through /proc.
	inContainer bool
}

// volumeData is what the kubelet keeps about a CSI volume in vol_data.json.
type volumeData struct {
	DriverName   string `json:"driverName"`
	VolumeHandle string `json:"volumeHandle"`
	SpecVolID    string `json:"specVolID"`
	// Lifecycle is Ephemeral for an inline volume.
	Lifecycle storagev1.VolumeLifecycleMode `json:"volumeLifecycleMode"`
}

// Paths of volumes within the kubelet's directory.
const (
	volumeDataFile = "vol_data.json"
	csiPlugins     = "plugins/kubernetes.io/csi"
	blockVolumes   = csiPlugins + "/volumeDevices"
	// nfsVolumes is within the directory of a pod.
	nfsVolumes = "volumes/kubernetes.io~nfs/"
)

// volumes finds the targets of the driver's volumes, omitting those that are not mounted.
func (h *host) volumes() (map[volume.Handle][]target, error) {
	list, err := h.mounts()
	if err != nil {
		return nil, fmt.Errorf("reading the mount table: %w", err)
	}
	mounts := topmost(list)
	files, err := glob(h.kubeletDir, "pods", "*", "volumes/kubernetes.io~csi", "*", volumeDataFile)
	if err != nil {
		return nil, fmt.Errorf("finding volumes: %w", err)
	}

	// A filesystem that its driver has staged read-only has not become so by an error.
	var readOnly []*mountinfo.Info
	for path, mount := range mounts {
		if hasOption(mount.Options, "ro") && strings.HasPrefix(path, h.kubeletDir+"/plugins/") {
			readOnly = append(readOnly, mount)
		}
	}

	found := map[volume.Handle][]target{}
	var foreign []*mountinfo.Info
	for _, file := range files {
		data, err := h.readData(file)
		if err != nil {
			return nil, err
		}
		path := filepath.Join(filepath.Dir(file), "mount")
		mount := mounts[path]
		if data == nil || mount == nil {
			continue // the kubelet is still setting the volume up, or already tearing it down
		}

		// No inline volume is moved, and those of other drivers mostly hold secrets or sockets.
		ignoredInline := h.drivers.IsCluster() && data.Lifecycle == storagev1.VolumeLifecycleEphemeral
		if !h.drivers.Has(data.DriverName) || ignoredInline {
			foreign = append(foreign, mount)
			continue
		}

		handle := h.drivers.Join(data.DriverName, data.VolumeHandle)
		found[handle] = append(found[handle], target{
			path: path, mount: mount, staging: filepath.Join(h.stagingDir(handle), "globalmount"),
			stagedReadOnly: slices.ContainsFunc(readOnly, func(m *mountinfo.Info) bool { return filesystemOf(m).mountedBy(mount) }),
		})
	}

	err = h.blockVolumes(found)
	h.remember(found, foreign)
	h.addReplaced(found, foreign)

	// These are never fenced, and never mounted again under a running pod.
	h.addNFSMounts(found, mounts)
	return found, err
}

// addNFSMounts adds the shares that the kubelet has mounted itself, each pod's under a handle of its own. It reads only
// the mount table, because a mount point hangs with its server.
func (h *host) addNFSMounts(found map[volume.Handle][]target, mounts map[string]*mountinfo.Info) {
	if !h.drivers.Has(kube.NFSDriver) {
		return
	}

	podsDir := filepath.Join(h.kubeletDir, "pods") + "/"
	for path, mount := range mounts {
		inPods, isOfPod := strings.CutPrefix(path, podsDir)
		pod, inPod, _ := strings.Cut(inPods, "/")
		name, isShare := strings.CutPrefix(inPod, nfsVolumes)
		if isOfPod && isShare && !strings.Contains(name, "/") {
			found[kube.NFSMount{Name: name, Pod: types.UID(pod)}.Handle(h.drivers)] = []target{{path: path, mount: mount}}
		}
	}
}

// blockVolumes adds the raw block volumes to found.
func (h *host) blockVolumes(found map[volume.Handle][]target) error {
	files, err := glob(h.kubeletDir, blockVolumes, "*", "data", volumeDataFile)
	if err != nil {
		return fmt.Errorf("finding block volumes: %w", err)
	}
	for _, file := range files {
		data, err := h.readData(file)
		if err != nil {
			return err
		}
		if data == nil || !h.drivers.Has(data.DriverName) {
			continue
		}
		name := filepath.Base(filepath.Dir(filepath.Dir(file)))
		devices, err := glob(h.kubeletDir, blockVolumes, "publish", name, "*")
		if err != nil {
			return fmt.Errorf("finding the devices of a block volume: %w", err)
		}
		for _, path := range devices {
			handle := h.drivers.Join(data.DriverName, data.VolumeHandle)
			found[handle] = append(found[handle], target{path: path, staging: filepath.Join(h.kubeletDir, blockVolumes, "staging", name)})
		}
	}
	return nil
}

// staged reports whether the volume may still be staged.
func (h *host) staged(handle volume.Handle) bool {
	_, err := os.Lstat(filepath.Join(h.stagingDir(handle), volumeDataFile))
	if !gone(err) || !h.inKubeletDir() {
		return true
	}
	files, err := glob(h.kubeletDir, blockVolumes, "*", "data", volumeDataFile)
	return err != nil || slices.ContainsFunc(files, func(file string) bool {
		data, err := h.readData(file)
		if err != nil {
			return true
		}
		ourDriver := data != nil && h.drivers.Has(data.DriverName)
		return ourDriver && h.drivers.Join(data.DriverName, data.VolumeHandle) == handle
	})
}

func (h *host) stagingDir(handle volume.Handle) string {
	driver, id := h.drivers.Split(handle)
	return filepath.Join(h.kubeletDir, csiPlugins, driver, fmt.Sprintf("%x", sha256.Sum256([]byte(id))))
}

// readData reads the kubelet's data of a volume; nil if the kubelet is writing or removing the file.
func (h *host) readData(file string) (*volumeData, error) {
	content, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("reading the kubelet's data of a volume: %w", err)
	}
	var data volumeData
	if json.Unmarshal(content, &data) != nil || data.VolumeHandle == "" {
		return nil, nil //nolint:nilerr // half written
	}
	return &data, nil
}

// glob lists the files that match a path in which some elements are "*". Unlike filepath.Glob it
// returns read errors, because unreadable is not absent.
func glob(elements ...string) ([]string, error) {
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
