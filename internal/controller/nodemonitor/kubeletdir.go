package nodemonitor

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
)

// inKubeletDir reports whether kubeletDir is the kubelet's. That it exists proves nothing: every kubelet
// creates /var/lib/kubelet/device-plugins, whatever its --root-dir.
func (h *host) inKubeletDir() bool { return exists(h.podDir()) }

// podDir is the directory of this process's pod or, without one, that of all pods.
func (h *host) podDir() string { return filepath.Join(h.kubeletDir, "pods", h.podUID) }

// checkKubeletDir fails if kubeletDir is not the kubelet's.
func (h *host) checkKubeletDir() error {
	if h.inKubeletDir() {
		return nil
	}
	return h.wrongKubeletDir()
}

func (h *host) wrongKubeletDir() error {
	return fmt.Errorf("%s is not the kubelet's directory, because %s is missing: set --kubelet-dir (nodeMonitor.kubeletDir in the chart) to %s",
		h.kubeletDir, h.podDir(), h.suggestKubeletDir())
}

// kubeletDirOnHost returns the directory in which the host has mounted the volumes of this pod or, without one,
// of any pod. It is empty if none is found.
func (h *host) kubeletDirOnHost() string {
	// With hostPID, process 1 has the volumes of all pods.
	mounts, _ := readMounts(filepath.Join(h.proc, "1")) // eachNamespace reports the error
	for _, m := range mounts {
		pod, _, isVolume := strings.Cut(m.Mountpoint, "/volumes/kubernetes.io~")
		dir, inPods := strings.CutSuffix(filepath.Dir(pod), "/pods")
		if !isVolume || !inPods {
			continue
		}
		if h.podUID == "" || filepath.Base(pod) == h.podUID {
			return dir
		}
	}
	return ""
}

// kubeletDirs returns the paths that the kubelet's directory has in mount tables. If kubeletDir is a link on the
// host, it is a plain directory in this container, and other processes have the link's target.
func (h *host) kubeletDirs() []string {
	dirs := []string{h.kubeletDir}
	// Any other pod could be that of a second kubelet on this machine.
	if target := h.kubeletDirOnHost(); target != "" && h.podUID != "" {
		dirs = append(dirs, target)
	}
	return slices.Compact(dirs)
}

// suggestKubeletDir searches the mount tables for the kubelet's paths.
func (h *host) suggestKubeletDir() string {
	const unknown = "the kubelet's --root-dir"
	if dir := h.kubeletDirOnHost(); dir != "" {
		return dir
	}
	// A container's /etc/hosts is a file in its pod's directory. The path is relative to its filesystem.
	mounts, _ := h.mounts()
	for _, m := range mounts {
		if dir, inPods := strings.CutSuffix(filepath.Dir(filepath.Dir(m.Root)), "/pods"); inPods && filepath.Base(m.Root) == "etc-hosts" {
			return unknown + ", which ends in " + dir
		}
	}
	return unknown
}
