package nodemonitor

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// leftover describes a trace of the volume on the node, or what hides one. It is empty only if there is
// none. It checks in the order in which a volume leaves: the kubelet's files, the mounts of all processes,
// and the kernel. A container may keep a mount with unwritten data after it is gone everywhere else.
func (h *host) leftover(handle volume.Handle, pv string) (string, error) {
	if !h.inKubeletDir() {
		return h.wrongKubeletDir().Error(), nil
	}

	staging := h.stagingDir(handle)
	for _, path := range [][]string{
		{staging, volumeDataFile},
		{h.kubeletDir, csiPlugins, "pv", pv, volumeDataFile}, // before Kubernetes 1.24
		{h.kubeletDir, "pods", "*", "volumes/kubernetes.io~csi", pv, volumeDataFile},
		{h.kubeletDir, blockVolumes, pv, "data", volumeDataFile},
	} {
		files, err := glob(path...)
		if err != nil {
			return "", err
		}
		if len(files) > 0 {
			return "the kubelet has not removed " + files[0], nil
		}
	}

	if !h.seesAllProcesses() {
		return "the monitor cannot see the node's processes: run its pod with hostPID", nil
	}
	filesystems, seen := h.known.of(handle)
	mounted := map[deviceNumber]string{}
	dirs := h.kubeletDirs()
	var why string
	err := h.eachNamespace(func(process string, mounts []*mountinfo.Info) {
		for _, m := range mounts {
			mounted[numberOf(m)] = m.FSType
			if why != "" {
				continue
			}
			if h.kubeletPath(dirs, m.Mountpoint+"/", staging, pv) || slices.ContainsFunc(filesystems, func(f knownFilesystem) bool { return f.mountedBy(m) }) {
				why = fmt.Sprintf("process %s (%s) has the volume mounted at %s", filepath.Base(process), readLine(filepath.Join(process, "comm")), m.Mountpoint)
			}
		}
	})

	switch {
	case why != "":
		return why, nil
	case errors.Is(err, fs.ErrPermission):
		return "the monitor may not read the mounts of all processes: " + kernelError(err), nil
	case err != nil:
		return "", err
	case !exists(h.blockDevices()):
		return "the monitor cannot see the node's devices: mount " + h.sys + " in its container", nil
	case !seen:
		return h.anyKernelLeftover(mounted)
	}

	for _, f := range filesystems {
		if why, err := h.kernelLeftover(f, mounted); why != "" || err != nil {
			return why, err
		}
	}
	h.known.markEnded(handle)
	return "", nil
}

// kubeletPath reports whether path contains one of the kubelet's paths for the volume, below any of dirs. A
// container may mount the host's directories under a prefix.
func (h *host) kubeletPath(dirs []string, path, staging, pv string) bool {
	return slices.ContainsFunc(dirs, func(dir string) bool {
		inPod := strings.Contains(path, dir+"/pods/") && strings.Contains(path, "/kubernetes.io~csi/"+pv+"/")
		staged := strings.Contains(path, dir+strings.TrimPrefix(staging, h.kubeletDir)+"/")
		return inPod || staged || strings.Contains(path, filepath.Join(dir, blockVolumes, "publish", pv)+"/")
	})
}
