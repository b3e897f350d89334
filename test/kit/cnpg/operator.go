// Package cnpg runs the real CloudNativePG operator on the rig's real nodes, and its databases under a client that
// numbers its commits. The rig needs Config.Services and Images.
package cnpg

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

const (
	// module pins the release.
	module            = "test/bench/peers/cnpg"
	operatorImage     = "localhost/cnpg:dev"
	operatorNamespace = "cnpg-system"
	separator         = "\n---\n"
)

// Images are the entries for rig.Config.Images.
func Images() []string { return []string{"cnpg", "cnpg-postgres"} }

// Operator is the Deployment of CloudNativePG. It has one replica, as released.
type Operator struct {
	world      *rig.Rig
	deployment *appsv1.Deployment
}

// Install applies the manifest of the pinned release, and waits until the operator is ready on the node.
func Install(ctx context.Context, world *rig.Rig, node string) (*Operator, error) {
	manifest, err := releaseManifest(ctx)
	if err != nil {
		return nil, err
	}
	documents := strings.Split(manifest, separator)
	i := slices.IndexFunc(documents, func(document string) bool { return strings.Contains(document, "\nkind: Deployment\n") })
	if i < 0 {
		return nil, errors.New("the manifest of CloudNativePG has no Deployment")
	}
	o := &Operator{world: world}
	if err := yaml.UnmarshalStrict([]byte(documents[i]), &o.deployment); err != nil {
		return nil, fmt.Errorf("reading the Deployment of CloudNativePG: %w", err)
	}
	adapt(&o.deployment.Spec.Template.Spec.Containers[0])
	if err := apply(ctx, world, strings.Join(slices.Delete(documents, i, i+1), separator)); err != nil {
		return nil, fmt.Errorf("installing CloudNativePG: %w", err)
	}
	return o, o.MoveTo(ctx, node)
}

// releaseManifest reads the manifest from the module cache.
func releaseManifest(ctx context.Context) (string, error) {
	root, err := rig.Root()
	if err != nil {
		return "", err
	}
	const path = `{{.Module.Dir}}/releases/cnpg-{{slice .Module.Version 1}}.yaml`
	out, err := run(exec.CommandContext(ctx, "go", "list", "-C", filepath.Join(root, module), "-f", path, "tool"))
	if err != nil {
		return "", fmt.Errorf("finding the source of CloudNativePG: %w", err)
	}
	manifest, err := os.ReadFile(strings.TrimSpace(out))
	if err != nil {
		return "", fmt.Errorf("reading the manifest of CloudNativePG: %w", err)
	}
	return string(manifest), nil
}

// adapt uses the rig's image. It also lifts the CPU limit and relaxes the probes, which a busy machine cannot meet.
func adapt(manager *v1.Container) {
	manager.Image, manager.ImagePullPolicy = operatorImage, v1.PullNever
	for i, variable := range manager.Env {
		if variable.Name == "OPERATOR_IMAGE_NAME" {
			manager.Env[i].Value = operatorImage
		}
	}
	delete(manager.Resources.Limits, v1.ResourceCPU)
	manager.StartupProbe.FailureThreshold = 120
	manager.LivenessProbe.TimeoutSeconds, manager.ReadinessProbe.TimeoutSeconds = 10, 10
}

// MoveTo waits until the operator's only pod leads on the node. The pod may leave that node when it fails.
func (o *Operator) MoveTo(ctx context.Context, node string) error {
	template := &o.deployment.Spec.Template
	template.Spec.Affinity = rig.Prefer(node)
	if pod := o.Pod(); pod != nil {
		if pod.Spec.NodeName == node {
			_, err := o.awaitLeader(ctx, node)
			return err
		}
		// The template may prefer this node already, and only a change makes a new pod.
		metav1.SetMetaDataAnnotation(&template.ObjectMeta, "replaces", pod.Name)
	}
	manifest, err := yaml.Marshal(o.deployment)
	if err == nil {
		err = apply(ctx, o.world, string(manifest))
	}
	if err != nil {
		return fmt.Errorf("deploying the operator on %s: %w", node, err)
	}
	_, err = o.awaitLeader(ctx, node)
	return err
}

// awaitLeader accepts any node if node is empty.
func (o *Operator) awaitLeader(ctx context.Context, node string) (pod *v1.Pod, err error) {
	err = o.world.Await(ctx, "the operator leads on "+cmp.Or(node, "a node"), func() bool {
		pod = o.Pod()
		return pod != nil && (node == "" || pod.Spec.NodeName == node) && o.leads(pod)
	})
	return pod, err
}

// Pod returns the operator's pod if exactly one is ready, or nil.
func (o *Operator) Pod() *v1.Pod {
	if pods := o.world.ReadyPods(operatorNamespace, o.deployment.Spec.Selector.MatchLabels); len(pods) == 1 {
		return pods[0]
	}
	return nil
}

// leads also requires the endpoint of the webhooks, without which no Cluster can be written.
func (o *Operator) leads(pod *v1.Pod) bool {
	endpoint, _ := o.world.ReadyEndpoint(pod.Namespace, "cnpg-webhook-service")
	return endpoint.Pod == pod.UID && slices.ContainsFunc(o.world.EventsOf("LeaderElection"), func(e *v1.Event) bool {
		return strings.HasPrefix(e.Message, pod.Name+"_")
	})
}

func apply(ctx context.Context, world *rig.Rig, manifest string) error {
	kubectl := world.Cluster.Command(ctx, "kubectl", "apply", "--server-side", "--filename=-")
	kubectl.Stdin = strings.NewReader(manifest)
	_, err := run(kubectl)
	return err
}

func run(cmd *exec.Cmd) (string, error) {
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%w: %s", err, strings.TrimSpace(stderr.String()))
	}
	return string(out), nil
}
