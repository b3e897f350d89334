package initcmd

import (
	"context"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
)

// rookMinor is the minor version of Rook 1, such as 19 for v1.19.10.
type rookMinor int

const (
	rookUnknown rookMinor = 0
	// rookOverwritesDrivers is the first version whose operator writes the Driver objects whenever it starts.
	rookOverwritesDrivers rookMinor = 18
	// rookLeavesDrivers is the first version that leaves those objects to the user.
	rookLeavesDrivers rookMinor = 20
)

// rookOperator is the name of the operator's container, and the value of its pod's label app.
const rookOperator = "rook-ceph-operator"

var (
	// rookDriver matches the name that Rook gives a driver, which begins with the operator's namespace.
	rookDriver = regexp.MustCompile(`^([a-z0-9-]+)\.(?:rbd|cephfs)\.csi\.ceph\.com$`)
	// rookTag matches the tag of a release, with any suffix that a rebuilt image may have.
	rookTag = regexp.MustCompile(`:v?1\.(\d{1,3})\.\d+(-[\w.-]+)?$`)
)

// readRookVersion returns the version of the Rook operator that runs a driver. It reads only the namespace in the
// driver's name, because any tenant can create a pod that looks like the operator.
func (c *cluster) readRookVersion(ctx context.Context, client kubernetes.Interface, driver string) rookMinor {
	match := rookDriver.FindStringSubmatch(driver)
	if match == nil {
		return rookUnknown
	}
	versions := sets.New[rookMinor]()
	for _, trimmed := range c.pods {
		if trimmed.Namespace != match[1] || trimmed.Labels["app"] != rookOperator || kube.Finished(trimmed) {
			continue
		}
		// A cached pod lacks its images.
		pod, err := client.CoreV1().Pods(trimmed.Namespace).Get(ctx, trimmed.Name, metav1.GetOptions{})
		if err != nil {
			return rookUnknown // The advice then says so, and covers each version.
		}
		for _, container := range pod.Spec.Containers {
			if container.Name == rookOperator {
				versions.Insert(rookVersionOf(container.Image))
			}
		}
	}
	if versions.Len() != 1 {
		return rookUnknown
	}
	return versions.UnsortedList()[0]
}

// rookVersionOf reads an image's tag. A pre-release counts as unknown, since it may behave like the version before.
func rookVersionOf(image string) rookMinor {
	tagged, _, _ := strings.Cut(image, "@")
	match := rookTag.FindStringSubmatch(tagged)
	if match == nil || strings.HasPrefix(match[2], "-alpha") || strings.HasPrefix(match[2], "-beta") {
		return rookUnknown
	}
	minor, _ := strconv.Atoi(match[1]) // The pattern admits only a few digits.
	return rookMinor(minor)
}

// advice says how to prepare the drivers for the network fence with this version of Rook.
func (v rookMinor) advice() string {
	const (
		byDriver    = "patch each Driver object with deploy/recipes/rook-cluster/driver.yaml."
		byConfigMap = "patch the ConfigMap rook-ceph-operator-config with deploy/recipes/rook-cluster/operator-config.yaml, and accept the drivers' long leader lease. " +
			"Never patch a Driver object before Rook 1.20: the operator undoes that when it restarts, which can leave the driver without a controller during a failure."
	)
	switch {
	case v == rookUnknown:
		return "If you use Rook, look up its version, which init could not read. With Rook 1.20 or later, " + byDriver + " With Rook 1.18 or 1.19, " + byConfigMap
	case v < rookOverwritesDrivers:
		return fmt.Sprintf("You run Rook 1.%d, and docs/setup/ceph.md covers only 1.18 and later. Upgrade Rook before you set up the network fence.", v)
	case v < rookLeavesDrivers:
		return fmt.Sprintf("You run Rook 1.%d, so %s", v, byConfigMap)
	}
	return fmt.Sprintf("You run Rook 1.%d, so %s", v, byDriver)
}
