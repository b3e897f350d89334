package initcmd

import "strings"

// releaseImage is set by the linker in a release, whose users have no source tree. It is REGISTRY/ha-sidecar:VERSION.
var releaseImage string

// chart returns the arguments that name the chart for helm.
func chart() string {
	i := strings.LastIndex(releaseImage, "/ha-sidecar:")
	if i < 0 {
		return "deploy/kubernetes/ha-sidecar"
	}
	registry, version := releaseImage[:i], strings.TrimPrefix(releaseImage[i:], "/ha-sidecar:")
	return "oci://" + registry + "/charts/ha-sidecar --version=" + version
}
