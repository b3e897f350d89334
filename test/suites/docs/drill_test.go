package docs

import (
	"os"
	"path/filepath"
	"reflect"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

func TestDrillHasWhatPodSecurityRestrictedRequires(t *testing.T) {
	root, err := rig.Root()
	rig.Must(t, err)
	content, err := os.ReadFile(filepath.Join(root, "docs", "drill.yaml"))
	rig.Must(t, err)

	var drill appsv1.StatefulSet
	rig.Must(t, yaml.UnmarshalStrict(content, &drill))
	pod := drill.Spec.Template.Spec

	// The image's own user is root, and another user needs fsGroup to write to a new volume.
	wantPod := &v1.PodSecurityContext{
		RunAsNonRoot:   new(true),
		RunAsUser:      new(int64(65532)),
		FSGroup:        new(int64(65532)),
		SeccompProfile: &v1.SeccompProfile{Type: v1.SeccompProfileTypeRuntimeDefault},
	}
	if !reflect.DeepEqual(pod.SecurityContext, wantPod) {
		t.Errorf("the pod has %v, want %v", pod.SecurityContext, wantPod)
	}

	wantContainer := &v1.SecurityContext{
		AllowPrivilegeEscalation: new(false),
		Capabilities:             &v1.Capabilities{Drop: []v1.Capability{"ALL"}},
	}
	for _, container := range pod.Containers {
		if !reflect.DeepEqual(container.SecurityContext, wantContainer) {
			t.Errorf("container %s has %v, want %v", container.Name, container.SecurityContext, wantContainer)
		}
	}
}
