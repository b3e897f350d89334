package podstate

import (
	"regexp"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
)

// The reason for which a container waits is the same whether its spec is wrong, or the node's disk or a volume has failed.
// Only the message shows which it is.
var (
	badConfig = regexp.MustCompile(`couldn't find key|runAsNonRoot`)
	badImage  = regexp.MustCompile(`(?i)not ?found|manifest unknown|does not exist|denied|unauthorized|forbidden|no match for platform`)
	// backOffWithoutCause is how a kubelet before 1.32 reports any failed pull between its attempts.
	backOffWithoutCause = regexp.MustCompile(`^Back-off pulling image "[^"]*"$`)
)

// HasSpecError reports whether a container waits for an image, a command, a Secret or a ConfigMap that is missing.
func HasSpecError(pod *v1.Pod) bool {
	container := nextContainer(pod)
	if container == nil {
		return false
	}

	// The runtime reports a command that the image lacks in the same way as a failure of its own.
	if ended := lastEndOf(container); ended != nil && strings.Contains(ended.Message, `exec: "`) {
		return true
	}

	switch waiting := ptr.Deref(container.State.Waiting, v1.ContainerStateWaiting{}); waiting.Reason {
	case "InvalidImageName", "ErrImageNeverPull":
		return true
	case "ErrImagePull", "ImagePullBackOff":
		return badImage.MatchString(waiting.Message) || backOffWithoutCause.MatchString(waiting.Message)
	case "CreateContainerConfigError":
		return kube.NamesMissingObject(waiting.Message) || badConfig.MatchString(waiting.Message)
	}
	return false
}
