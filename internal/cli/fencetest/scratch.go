package fencetest

import (
	"context"
	"encoding/json"
	"fmt"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch/testpod"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// stepsOfWriter each have the timeout.
const stepsOfWriter = 4

func (t *test) claim() scratch.Claim {
	return scratch.Claim{Client: t.client, Namespace: t.record.Namespace, Name: t.record.Claim}
}

func (r record) podName(role testpod.Role) string { return r.Claim + "-" + string(role) }

func (r record) meta(name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Name: name, Namespace: r.Namespace, Labels: map[string]string{"app.kubernetes.io/name": recordName}}
}

// newClaim opts out of failover for the pods. That vetoes the fences of their whole node, until endOptOut.
func (t *test) newClaim() *v1.PersistentVolumeClaim {
	claim := &v1.PersistentVolumeClaim{ObjectMeta: t.record.meta(t.record.Claim), Spec: v1.PersistentVolumeClaimSpec{
		StorageClassName: &t.class.Name, AccessModes: []v1.PersistentVolumeAccessMode{t.shape.accessMode()},
		Resources: v1.VolumeResourceRequirements{Requests: v1.ResourceList{v1.ResourceStorage: t.Size.Quantity}},
	}}
	if t.shape.block {
		claim.Spec.VolumeMode = new(v1.PersistentVolumeBlock)
	}
	claim.Annotations = map[string]string{volume.ScopeKey: "disabled"}
	return claim
}

// newPod puts the writer on the node, and the reader on any other.
func (t *test) newPod(role testpod.Role, node *v1.Node) *v1.Pod {
	pod := &v1.Pod{ObjectMeta: t.record.meta(t.record.podName(role)), Spec: t.PodSpec(role, t.record.Claim, t.installed, node)}
	pod.Spec.RestartPolicy = v1.RestartPolicyNever
	pod.Spec.ActiveDeadlineSeconds = new(int64(stepsOfWriter * t.Timeout.Seconds()))
	if c := &pod.Spec.Containers[0]; t.shape.block {
		c.VolumeMounts, c.VolumeDevices = nil, []v1.VolumeDevice{{Name: "data", DevicePath: testpod.DataFile}}
	}

	operator := v1.NodeSelectorOpNotIn
	if role == testpod.Writer {
		operator = v1.NodeSelectorOpIn
		pod.Spec.Tolerations = append(pod.Spec.Tolerations, v1.Toleration{Key: v1.TaintNodeUnschedulable, Operator: v1.TolerationOpExists})
	}
	pod.Spec.Affinity = &v1.Affinity{NodeAffinity: &v1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: &v1.NodeSelector{
		NodeSelectorTerms: []v1.NodeSelectorTerm{scratch.SelectNode(operator, node.Name)},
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
			return fmt.Errorf("it is Pending%s", t.claim().LastWarnings(ctx, pod.Name))
		}
		log, err := pods.GetLogs(pod.Name, &v1.PodLogOptions{Container: scratch.Container, TailLines: new(int64(1))}).DoRaw(ctx)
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
