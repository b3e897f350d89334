package initcmd

import (
	"cmp"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/release"
)

// imagePlatforms returns the platforms on which the image must run, such as linux/arm64.
func (p *planner) imagePlatforms() sets.Set[string] {
	platforms := sets.New[string]()
	for _, node := range p.nodes {
		architecture := cmp.Or(node.Status.NodeInfo.Architecture, node.Labels[v1.LabelArchStable])
		if architecture != "" && !isWindows(node) {
			platforms.Insert("linux/" + architecture)
		}
	}
	return platforms
}

// imageSteps returns the step that builds the image for the nodes' processors. There is none if all nodes are amd64,
// or if the released image fits them.
func (p *planner) imageSteps() []step {
	assumed := sets.New("linux/amd64")
	image := cmp.Or(p.image, "IMAGE")
	if image == release.Image {
		assumed.Insert("linux/arm64")
		image = "IMAGE" // a user cannot push to the released name
	}

	platforms := p.imagePlatforms()
	if assumed.IsSuperset(platforms) {
		return nil
	}

	names := sets.List(platforms)
	argument := release.ShellWord(strings.Join(names, ","))
	command := "make image IMAGE=" + release.ShellWord(image) + " PLATFORM=" + argument + " PUSH=1"
	if len(names) > 1 {
		command = "docker buildx build --target ha-sidecar --platform " + argument + " --tag " + release.ShellWord(image) + " --push ."
	}

	return []step{{
		"Your nodes need an image for " + strings.Join(names, " and ") + ", or pods fail with \"exec format error\". Unless you have one, build it in ha-sidecar's source tree.",
		[]string{command},
	}}
}
