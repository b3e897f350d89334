package fencetest

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	volumehelpers "k8s.io/component-helpers/storage/volume"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/fencetest/testpod"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	containerName = "fence-test"
	// imageUser is the USER of the Dockerfile.
	imageUser = 65532
	// stepsOfWriter each have the timeout.
	stepsOfWriter = 4
)

func (r record) podName(role testpod.Role) string { return r.Claim + "-" + string(role) }

func (r record) meta(name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Name: name, Namespace: r.Namespace, Labels: map[string]string{"app.kubernetes.io/name": recordName}}
}

// newClaim opts out of failover for the pods. That vetoes the fences of their whole node, until endOptOut.
func (t *test) newClaim() *v1.PersistentVolumeClaim {
	claim := &v1.PersistentVolumeClaim{ObjectMeta: t.record.meta(t.record.Claim), Spec: v1.PersistentVolumeClaimSpec{
		StorageClassName: &t.class.Name, AccessModes: []v1.PersistentVolumeAccessMode{t.shape.accessMode()},
		Resources: v1.VolumeResourceRequirements{Requests: v1.ResourceList{v1.ResourceStorage: t.size.Quantity}},
	}}
	if t.shape.block {
		claim.Spec.VolumeMode = new(v1.PersistentVolumeBlock)
	}
	claim.Annotations = map[string]string{volume.ScopeKey: "disabled"}
	return claim
}

// newPod puts the writer on the node, and the reader on any other.
func (t *test) newPod(role testpod.Role, node *v1.Node) *v1.Pod {
	resources := v1.ResourceList{v1.ResourceCPU: resource.MustParse("100m"), v1.ResourceMemory: resource.MustParse("128Mi")}
	pod := &v1.Pod{ObjectMeta: t.record.meta(t.record.podName(role)), Spec: v1.PodSpec{
		RestartPolicy: v1.RestartPolicyNever, ActiveDeadlineSeconds: new(int64(stepsOfWriter * t.Timeout.Seconds())), TerminationGracePeriodSeconds: new(int64(2)),
		AutomountServiceAccountToken: new(false), ImagePullSecrets: t.installed.Pod.Spec.ImagePullSecrets,
		NodeSelector: map[string]string{v1.LabelOSStable: "linux"},
		SecurityContext: &v1.PodSecurityContext{
			RunAsNonRoot: new(t.user != 0), RunAsUser: &t.user, FSGroup: &t.user, SeccompProfile: &v1.SeccompProfile{Type: v1.SeccompProfileTypeRuntimeDefault},
		},
		Containers: []v1.Container{{
			Name: containerName, Image: t.image, ImagePullPolicy: t.installed.Container.ImagePullPolicy, Args: []string{"fence", testpod.Command, string(role)},
			VolumeMounts: []v1.VolumeMount{{Name: "data", MountPath: testpod.MountPath}}, Resources: v1.ResourceRequirements{Requests: resources, Limits: resources},
			SecurityContext: &v1.SecurityContext{
				AllowPrivilegeEscalation: new(false), ReadOnlyRootFilesystem: new(true), Capabilities: &v1.Capabilities{Drop: []v1.Capability{"ALL"}},
			},
		}},
		Volumes: []v1.Volume{{Name: "data", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: t.record.Claim}}}},
	}}
	if c := &pod.Spec.Containers[0]; t.shape.block {
		c.VolumeMounts, c.VolumeDevices = nil, []v1.VolumeDevice{{Name: "data", DevicePath: testpod.DataFile}}
	}
	operator := v1.NodeSelectorOpNotIn
	if role == testpod.Writer {
		operator = v1.NodeSelectorOpIn
		pod.Spec.Tolerations = []v1.Toleration{{Key: v1.TaintNodeUnschedulable, Operator: v1.TolerationOpExists}}
	}
	for _, taint := range node.Spec.Taints { // those of a dedicated pool
		if !hold.IsKey(taint.Key) && !strings.HasPrefix(taint.Key, "node.kubernetes.io/") {
			pod.Spec.Tolerations = append(pod.Spec.Tolerations, v1.Toleration{Key: taint.Key, Value: taint.Value, Effect: taint.Effect})
		}
	}
	pod.Spec.Affinity = &v1.Affinity{NodeAffinity: &v1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: &v1.NodeSelector{
		NodeSelectorTerms: []v1.NodeSelectorTerm{{MatchFields: []v1.NodeSelectorRequirement{{Key: metav1.ObjectNameField, Operator: operator, Values: []string{node.Name}}}}},
	}}}
	return pod
}

// runPod creates a pod, and returns the line of JSON that it prints.
func runPod[T any](ctx context.Context, t *test, pod *v1.Pod) (_ *v1.Pod, printed T, err error) {
	pods := t.client.CoreV1().Pods(pod.Namespace)
	if pod, err = pods.Create(ctx, pod, metav1.CreateOptions{}); err != nil {
		return nil, printed, fmt.Errorf("creating a pod: %w", err)
	}
	err = t.Await(ctx, "pod "+pod.Name+" to start", func() error {
		current, err := pods.Get(ctx, pod.Name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		if pod = current; pod.Status.Phase == v1.PodPending {
			return fmt.Errorf("it is Pending%s%s", t.lastWarning(ctx, pod.Name), t.lastWarning(ctx, t.record.Claim))
		}
		log, err := pods.GetLogs(pod.Name, &v1.PodLogOptions{Container: containerName, TailLines: new(int64(1))}).DoRaw(ctx)
		if pod.Status.Phase == v1.PodFailed {
			return statuscmd.Permanent(fmt.Errorf("it has failed: %s%.500s (the image must be an ha-sidecar that has fence test)", pod.Status.Message, log))
		}
		if err != nil {
			return err
		}
		return json.Unmarshal(log, &printed)
	})
	return pod, printed, err
}

// lastWarning explains a wait, if the user may read events.
func (t *test) lastWarning(ctx context.Context, name string) string {
	events, err := t.client.CoreV1().Events(t.record.Namespace).List(ctx, metav1.ListOptions{FieldSelector: "type=Warning,involvedObject.name=" + name})
	if err != nil || len(events.Items) == 0 {
		return ""
	}
	return "; " + events.Items[len(events.Items)-1].Message
}

// checkNoFreeVolume fails if Kubernetes could bind the claim to a volume that exists.
func (t *test) checkNoFreeVolume(ctx context.Context) error {
	all, err := t.client.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("listing PersistentVolumes: %w", err)
	}
	for _, pv := range all.Items {
		fits := volumehelpers.GetPersistentVolumeClass(&pv) == t.class.Name && pv.Spec.Capacity.Storage().Cmp(t.size.Quantity) >= 0
		if fits && pv.Spec.ClaimRef == nil {
			return fmt.Errorf("the scratch claim could be bound to PersistentVolume %s; test a copy of the class under another name, whose result counts for both", pv.Name)
		}
	}
	return nil
}

// findVolume returns the volume that was provisioned for the claim, or nil. It fails if the claim has got another.
func (t *test) findVolume(ctx context.Context) (*v1.PersistentVolume, error) {
	all, err := t.client.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("listing PersistentVolumes: %w", err)
	}
	for _, pv := range all.Items {
		if ref := ptr.Deref(pv.Spec.ClaimRef, v1.ObjectReference{}); ref.Namespace != t.record.Namespace || ref.Name != t.record.Claim {
			continue
		}
		if !wasProvisionedForItsClaim(&pv) {
			return nil, fmt.Errorf("PersistentVolume %s was not made for the test, but is bound to its claim %s/%s; set the volume's reclaim policy to Retain, delete the claim, and remove the volume's claimRef",
				pv.Name, t.record.Namespace, t.record.Claim)
		}
		return &pv, nil
	}
	return nil, nil
}

// wasProvisionedForItsClaim relies on the annotation that Kubernetes sets when it chooses a volume that exists.
func wasProvisionedForItsClaim(pv *v1.PersistentVolume) bool {
	return metav1.HasAnnotation(pv.ObjectMeta, volumehelpers.AnnDynamicallyProvisioned) && !metav1.HasAnnotation(pv.ObjectMeta, volumehelpers.AnnBoundByController)
}
