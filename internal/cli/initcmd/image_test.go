package initcmd

import (
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/release"
)

func withArchitectures(architectures ...string) func(*world) {
	return func(w *world) {
		for _, architecture := range architectures {
			w.node(architecture, "").Status.NodeInfo.Architecture = architecture
		}
		w.node("windows", "", v1.LabelOSStable+"=windows", v1.LabelArchStable+"=amd64")
	}
}

func TestImageIsBuiltForTheNodes(t *testing.T) {
	wantOutput(t, withArchitectures("amd64"), "helm install", "need an image")
	wantOutput(t, withArchitectures("arm64"), "make image IMAGE=IMAGE PLATFORM=linux/arm64", "amd64")
	wantOutput(t, withArchitectures("arm64", "amd64"), "--platform 'linux/amd64,linux/arm64'", "make image")
}

func TestReleasedImageFitsArm64(t *testing.T) {
	before := release.Image
	t.Cleanup(func() { release.Image = before })
	release.Image = "ha-sidecar:1.0.0"

	wantOutput(t, withArchitectures("arm64", "amd64"), "helm install", "need an image")
	wantOutput(t, withArchitectures("s390x"), "IMAGE=IMAGE PLATFORM=linux/s390x", "buildx")
}
