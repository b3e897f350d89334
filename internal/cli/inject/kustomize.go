package inject

import (
	"fmt"
	"regexp"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"
)

// kustomization is a part of a kustomization.yaml or, with a type, a whole file.
type kustomization struct {
	metav1.TypeMeta
	Patches []kustomizePatch `json:"patches"`
}

// kustomizePatch is an entry of "patches", in a kustomization.yaml or a HelmRelease of Flux.
type kustomizePatch struct {
	// Target names no namespace, because a chart's objects may get theirs only after the patch.
	Target struct {
		Kind string `json:"kind"`
		Name string `json:"name"`
	} `json:"target"`
	Patch string `json:"patch"`
}

// workloadPatch is a strategic merge patch. It finds containers by their names, so their order may change.
type workloadPatch struct {
	metav1.TypeMeta
	Metadata metav1.ObjectMeta `json:"metadata"`
	Spec     struct {
		Strategy appsv1.DeploymentStrategy `json:"strategy,omitzero"`
		Template struct {
			Metadata struct {
				Annotations map[string]*string `json:"annotations"`
			} `json:"metadata,omitzero"`
			Spec struct {
				InitContainers []containerPatch `json:"initContainers,omitempty"`
				Containers     []containerPatch `json:"containers,omitempty"`
				Tolerations    []v1.Toleration  `json:"tolerations,omitempty"`
			} `json:"spec"`
		} `json:"template"`
	} `json:"spec"`
}

type containerPatch struct {
	Name      string `json:"name"`
	Directive string `json:"$patch,omitempty"`
	*v1.Container
}

// kustomizeText returns the edits as patches.
func (p *plan) kustomizeText() (string, error) {
	if len(p.replaced) == 0 {
		return "", fmt.Errorf("%s has ha-sidecar already, so a patch would not remove the upstream sidecars; pass the driver's manifests without the old patch", p.target)
	}
	patches := make([]kustomizePatch, len(p.edits))
	for i, e := range p.edits {
		text, err := yaml.Marshal(e.patch())
		if err != nil {
			return "", fmt.Errorf("writing the patch for %s: %w", e.workload, err)
		}
		patches[i].Target.Kind, patches[i].Target.Name, patches[i].Patch = e.workload.Kind, regexp.QuoteMeta(e.workload.Name), string(text)
	}

	// Kustomize takes only the last of two keys "patches", so a user's own would be lost. A Component has its own file.
	output := kustomization{Patches: patches}
	if p.options.output == outputComponent {
		output.TypeMeta = metav1.TypeMeta{APIVersion: "kustomize.config.k8s.io/v1alpha1", Kind: "Component"}
	}
	text, err := yaml.Marshal(output)
	return string(text), err
}

func (e *edit) patch() workloadPatch {
	patch := workloadPatch{TypeMeta: e.workload.TypeMeta, Metadata: metav1.ObjectMeta{Name: e.workload.Name}}
	patch.Spec.Strategy.RollingUpdate = e.rollingUpdate
	if changes := e.annotations(); len(changes) > 0 {
		patch.Spec.Template.Metadata.Annotations = changes
	}
	old, pod := e.workload.pod(), &patch.Spec.Template.Spec
	pod.InitContainers, pod.Containers = e.deletions(old.InitContainers), e.deletions(old.Containers)
	if e.added != nil {
		// Kustomize puts the containers of a patch first, and the first one is the default of kubectl logs.
		if len(old.Containers) > 0 && !e.removes(old.Containers[0].Name) {
			pod.Containers = append(pod.Containers, containerPatch{Name: old.Containers[0].Name})
		}
		pod.Containers = append(pod.Containers, containerPatch{Name: e.added.Name, Container: e.added})
	}
	if e.toleration != nil {
		pod.Tolerations = append(slices.Clone(old.Tolerations), *e.toleration) // a patch replaces this list
	}
	return patch
}

func (e *edit) deletions(containers []v1.Container) (patches []containerPatch) {
	for _, c := range containers {
		if e.removes(c.Name) {
			patches = append(patches, containerPatch{Name: c.Name, Directive: "delete"})
		}
	}
	return patches
}
