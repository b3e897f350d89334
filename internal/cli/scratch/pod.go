// Package scratch has what fence test and drill share: a claim that exists only for the run, the pod that writes to it,
// the choice of that pod's node, and the rule by which its writes are judged. Package testpod runs in the pod.
package scratch

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/spf13/pflag"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch/testpod"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
)

const (
	// Container is the name of the pod's only container.
	Container = "fence-test"
	// imageUser is the USER of the Dockerfile.
	imageUser = 65532
)

// Options are the user's choices for the claim and the pod.
type Options struct {
	Image string
	Size  resource.QuantityValue
	User  int64
}

// AddFlags sets the defaults too.
func (o *Options) AddFlags(fs *pflag.FlagSet) {
	o.Size.Quantity = resource.MustParse("1Gi")
	fs.StringVar(&o.Image, "image", "", "ha-sidecar's image, for the pods; empty: that of the leader")
	fs.Var(&o.Size, "size", "size of the scratch claim")
	fs.Int64Var(&o.User, "run-as-user", imageUser, "user and fsGroup of the pods")
}

// Validate names the flag that is wrong.
func (o *Options) Validate() error {
	switch {
	case o.Size.Sign() <= 0:
		return errors.New("--size must be positive")
	case o.User < 0:
		return errors.New("--run-as-user must not be negative")
	}
	return nil
}

// UseImageOf takes the leader's image, unless the user has named one.
func (o *Options) UseImageOf(installed statuscmd.Installation) error {
	o.Image = cmp.Or(o.Image, installed.Container.Image)
	if o.Image == "" {
		return fmt.Errorf("no leading pod of ha-sidecar was found in namespace %s; try again in a few seconds, or name its image with --image", installed.Namespace)
	}
	return nil
}

// PodSpec meets the Pod Security level restricted. The pod tolerates the node's own taints, as those of a dedicated pool.
func (o *Options) PodSpec(role testpod.Role, claim string, installed statuscmd.Installation, node *v1.Node) v1.PodSpec {
	resources := v1.ResourceList{v1.ResourceCPU: resource.MustParse("100m"), v1.ResourceMemory: resource.MustParse("128Mi")}
	spec := v1.PodSpec{
		TerminationGracePeriodSeconds: new(int64(2)), AutomountServiceAccountToken: new(false), ImagePullSecrets: installed.Pod.Spec.ImagePullSecrets,
		NodeSelector: map[string]string{v1.LabelOSStable: "linux"},
		SecurityContext: &v1.PodSecurityContext{
			RunAsNonRoot: new(o.User != 0), RunAsUser: &o.User, FSGroup: &o.User, SeccompProfile: &v1.SeccompProfile{Type: v1.SeccompProfileTypeRuntimeDefault},
		},
		Containers: []v1.Container{{
			Name: Container, Image: o.Image, ImagePullPolicy: installed.Container.ImagePullPolicy, Args: []string{"fence", testpod.Command, string(role)},
			VolumeMounts: []v1.VolumeMount{{Name: "data", MountPath: testpod.MountPath}}, Resources: v1.ResourceRequirements{Requests: resources, Limits: resources},
			SecurityContext: &v1.SecurityContext{
				AllowPrivilegeEscalation: new(false), ReadOnlyRootFilesystem: new(true), Capabilities: &v1.Capabilities{Drop: []v1.Capability{"ALL"}},
			},
		}},
		Volumes: []v1.Volume{{Name: "data", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}}},
	}

	for _, taint := range node.Spec.Taints {
		if !hold.IsKey(taint.Key) && !strings.HasPrefix(taint.Key, "node.kubernetes.io/") {
			spec.Tolerations = append(spec.Tolerations, v1.Toleration{Key: taint.Key, Value: taint.Value, Effect: taint.Effect})
		}
	}
	return spec
}

// SelectNode returns a term that matches one node, or with NotIn all others.
func SelectNode(operator v1.NodeSelectorOperator, name string) v1.NodeSelectorTerm {
	return v1.NodeSelectorTerm{MatchFields: []v1.NodeSelectorRequirement{{Key: metav1.ObjectNameField, Operator: operator, Values: []string{name}}}}
}

// kindPrefix is what kubectl puts before the name of a class or a node.
var kindPrefix = regexp.MustCompile(`^(sc|storageclass(es)?(\.storage\.k8s\.io)?|no|nodes?)/`)

// ObjectName reads the name of a class or a node from the command line.
func ObjectName(arg string) string {
	return kindPrefix.ReplaceAllString(strings.ToLower(strings.TrimSpace(arg)), "")
}
