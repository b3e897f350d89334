package docs

import (
	"path"
	"reflect"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

func TestContainerToAddByHandFitsADriverThatRunsAsRoot(t *testing.T) {
	root, all := manual(t)
	blocks := yamlBlock.FindAllStringSubmatch(all[docsDir(root)+"sidecar/container.md"], -1)
	if len(blocks) != 1 {
		t.Fatalf("the page has %d blocks of YAML, want one", len(blocks))
	}

	var containers []v1.Container
	rig.Must(t, yaml.UnmarshalStrict([]byte(blocks[0][1]), &containers))
	if len(containers) != 1 {
		t.Fatalf("the block has %d containers, want one", len(containers))
	}
	c := containers[0]

	flags := map[string]string{}
	for _, arg := range c.Args {
		name, value, _ := strings.Cut(arg, "=")
		flags[name] = value
	}
	if len(c.VolumeMounts) != 1 || path.Dir(flags["--csi-address"]) != c.VolumeMounts[0].MountPath {
		t.Errorf("the socket %q is not in the mounts %v", flags["--csi-address"], c.VolumeMounts)
	}

	// The image has a user of its own, and the pod may forbid root.
	if want := (&v1.SecurityContext{RunAsUser: new(int64(0)), RunAsNonRoot: new(false)}); !reflect.DeepEqual(c.SecurityContext, want) {
		t.Errorf("the container has %v, want %v", c.SecurityContext, want)
	}

	// Without this probe, a rollout would stop the old sidecars before ha-sidecar has its rights.
	if c.ReadinessProbe == nil || c.ReadinessProbe.HTTPGet == nil {
		t.Fatal("the container has no readiness probe over HTTP")
	}
	if get := c.ReadinessProbe.HTTPGet; get.Path != "/readyz" || ":"+get.Port.String() != flags["--http-endpoint"] {
		t.Errorf("the probe gets %v, but the endpoint is %q", get, flags["--http-endpoint"])
	}
}
