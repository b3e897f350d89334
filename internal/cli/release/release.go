// Package release names the image and the chart that belong to this build of the plugin.
package release

import (
	"fmt"
	"path"
	"regexp"
	"strings"
)

// Image is set by the linker in a release, whose users have no source tree. It is REGISTRY/ha-sidecar:VERSION.
var Image string

// Chart returns the arguments that name the chart for helm.
func Chart() string {
	registry, version, found := strings.CutLast(Image, "/ha-sidecar:")
	if !found {
		return "deploy/kubernetes/ha-sidecar"
	}
	return "oci://" + registry + "/charts/ha-sidecar --version=" + version
}

var imageReference = regexp.MustCompile(`^([\w.:\[\]-]*[\w\]]/)?[a-z0-9][a-z0-9._/-]*(:\w[\w.-]*)?(@sha256:[a-f0-9]{64})?$`)

// CheckImage checks the value of --image, which may be empty.
func CheckImage(image string) error {
	if image != "" && !imageReference.MatchString(image) {
		return fmt.Errorf("--image=%s: write it like registry.example.com/ha-sidecar:1.2.3", image)
	}
	return nil
}

// SplitImage returns the parts of an image's name, as the chart's values have them.
func SplitImage(image string) (repository, tag, digest string) {
	image, digest, _ = strings.Cut(image, "@")
	registry, name := path.Split(image) // a registry can have a port
	name, tag, _ = strings.Cut(name, ":")
	return registry + name, tag, digest
}
