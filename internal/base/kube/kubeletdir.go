package kube

import (
	"path"
	"strings"

	v1 "k8s.io/api/core/v1"
)

// DefaultKubeletDir is the default of both the kubelet and the chart.
const DefaultKubeletDir = "/var/lib/kubelet"

// KubeletDirOf returns the kubelet's directory if one of a pod's volumes is the kubelet's registry of plugins, or else "".
func KubeletDirOf(volumes []v1.Volume) string {
	for _, volume := range volumes {
		if volume.HostPath == nil {
			continue
		}
		if dir := path.Clean(strings.ReplaceAll(volume.HostPath.Path, `\`, "/")); path.Base(dir) == "plugins_registry" {
			return path.Dir(dir)
		}
	}
	return ""
}
