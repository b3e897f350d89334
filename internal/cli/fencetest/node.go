package fencetest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch/testpod"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// checkDrained counts the volumes of all drivers, since several can share the storage system that blocks the node.
func (t *test) checkDrained(ctx context.Context, node *v1.Node) error {
	refuse := func(why string) error {
		return fmt.Errorf("the test takes the storage from node %s, but %s; stop what uses the storage there, or choose another node with --node", node.Name, why)
	}
	if !node.Spec.Unschedulable {
		return refuse("the node is not cordoned")
	}
	pods, err := t.client.CoreV1().Pods(metav1.NamespaceAll).List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=" + node.Name})
	if err != nil {
		return fmt.Errorf("listing the pods of node %s: %w", node.Name, err)
	}
	for _, pod := range pods.Items {
		isWriter := pod.Namespace == t.record.Namespace && pod.Name == t.record.podName(testpod.Writer)
		if !isWriter && mayHarm(&pod) {
			return refuse("pod " + pod.Namespace + "/" + pod.Name + " is on it")
		}
	}
	for _, name := range node.Status.VolumesInUse {
		if name != t.record.Volume {
			return refuse("it uses volume " + string(name))
		}
	}
	return scratch.CheckNotFenced(node)
}

// mayHarm is false only for the pods that a drain leaves, if the fence takes no volume of theirs.
func mayHarm(pod *v1.Pod) bool {
	if kube.Finished(pod) {
		return false
	}
	if !move.IsOwnedBy(pod, "DaemonSet") && !kube.IsMirror(pod) {
		return true
	}
	return len(kube.ClaimNames(pod)) > 0 || slices.ContainsFunc(pod.Spec.Volumes, func(v v1.Volume) bool { return v.CSI != nil || v.RBD != nil || v.CephFS != nil })
}

// closeNode returns once no other volume of the driver can arrive on the writer's node. It could get the scratch
// volume's LUN, and the writer would write into it. A taint stops neither a DaemonSet nor a pod with a nodeName.
func (t *test) closeNode(ctx context.Context, own *storagev1.VolumeAttachment) error {
	t.record.Closed = true
	if err := t.storeRecord(ctx); err != nil {
		return err
	}
	if err := t.createPolicy(ctx, own.Spec.Attacher); err != nil {
		return fmt.Errorf("creating the admission policy that keeps other volumes off the node: %w; if an earlier test has left it, see docs/setup/fence-test.md#after-an-interrupted-test", err)
	}
	if err := t.setTaint(ctx, true); err != nil {
		return err
	}

	// An admission policy takes effect after a delay. A dry run that this policy denies shows that it has.
	attachments := t.client.StorageV1().VolumeAttachments()
	probe := &storagev1.VolumeAttachment{ObjectMeta: metav1.ObjectMeta{Name: t.record.Claim}, Spec: own.Spec}
	return t.Await(ctx, "node "+t.record.Node+" to get no other volumes", func() error {
		_, err := attachments.Create(ctx, probe, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
		if err == nil || !strings.Contains(err.Error(), t.record.denialMarker()) {
			return cmp.Or(err, errors.New("the admission policy is not in force yet"))
		}

		// An attach that began before the policy may still complete.
		all, err := attachments.List(ctx, metav1.ListOptions{})
		if err != nil {
			return err
		}
		for _, va := range all.Items {
			if va.Spec.NodeName == t.record.Node && va.Spec.Attacher == own.Spec.Attacher && !va.Status.Attached {
				return fmt.Errorf("VolumeAttachment %s may still be attached there", va.Name)
			}
		}
		return nil
	})
}

// denialMarker sets this run's policy apart from any other denial.
func (r record) denialMarker() string { return "[" + r.Claim + "]" }

// createPolicy needs nothing of the chart, and so also works beside a driver, and before an install.
func (t *test) createPolicy(ctx context.Context, driver string) error {
	client := t.client.AdmissionregistrationV1()
	meta := metav1.ObjectMeta{Name: recordName}
	creation := admissionv1.RuleWithOperations{
		Operations: []admissionv1.OperationType{admissionv1.Create},
		Rule:       admissionv1.Rule{APIGroups: []string{storagev1.GroupName}, APIVersions: []string{"*"}, Resources: []string{"volumeattachments"}},
	}
	policy := admissionv1.ValidatingAdmissionPolicySpec{
		FailurePolicy:    new(admissionv1.Ignore),
		MatchConstraints: &admissionv1.MatchResources{ResourceRules: []admissionv1.NamedRuleWithOperations{{RuleWithOperations: creation}}},
		Validations: []admissionv1.Validation{{
			Expression: fmt.Sprintf("object.spec.nodeName != %q || object.spec.attacher != %q", t.record.Node, driver),
			Message:    t.record.denialMarker() + " This node may have a fenced mount of a test. If the test has ended, run " + statuscmd.CleanUp(t.installed.Namespace),
		}},
	}
	if _, err := client.ValidatingAdmissionPolicies().Create(ctx, &admissionv1.ValidatingAdmissionPolicy{ObjectMeta: meta, Spec: policy}, metav1.CreateOptions{}); err != nil {
		// The cleanup could not delete it, or must not.
		t.record.Closed = !apierrors.IsForbidden(err) && !apierrors.IsAlreadyExists(err)
		return err
	}
	binding := admissionv1.ValidatingAdmissionPolicyBindingSpec{PolicyName: recordName, ValidationActions: []admissionv1.ValidationAction{admissionv1.Deny}}
	_, err := client.ValidatingAdmissionPolicyBindings().Create(ctx, &admissionv1.ValidatingAdmissionPolicyBinding{ObjectMeta: meta, Spec: binding}, metav1.CreateOptions{})
	return err
}

// reopenNode needs the writer's pod to be gone.
func (t *test) reopenNode(ctx context.Context) error {
	if !t.record.Closed {
		return nil
	}
	if err := t.awaitUnmounted(ctx); err != nil {
		return err
	}
	client := t.client.AdmissionregistrationV1()
	err := t.Await(ctx, "the admission policy "+recordName+" to be deleted", func() error {
		return errors.Join(
			ignoreNotFound(client.ValidatingAdmissionPolicyBindings().Delete(ctx, recordName, metav1.DeleteOptions{})),
			ignoreNotFound(client.ValidatingAdmissionPolicies().Delete(ctx, recordName, metav1.DeleteOptions{})))
	})
	if err != nil {
		return err
	}
	if err := t.setTaint(ctx, false); err != nil {
		return err
	}

	t.record.Closed = false
	return t.storeRecord(ctx)
}

// closedTaint shows the scheduler and the leader that the node gets no volumes.
var closedTaint = v1.Taint{Key: "ha-sidecar.io/fence-test", Effect: v1.TaintEffectNoSchedule}

func (t *test) setTaint(ctx context.Context, tainted bool) error {
	return t.Await(ctx, "a change of the taint "+closedTaint.Key+" of node "+t.record.Node, func() error {
		node, err := t.getNode(ctx, t.record.Node)
		if err != nil || slices.Contains(node.Spec.Taints, closedTaint) == tainted {
			return err
		}
		node.Spec.Taints = slices.DeleteFunc(node.Spec.Taints, func(taint v1.Taint) bool { return taint == closedTaint })
		if tainted {
			node.Spec.Taints = append(node.Spec.Taints, closedTaint)
		}
		_, err = t.client.CoreV1().Nodes().Update(ctx, node, metav1.UpdateOptions{})
		return err
	})
}
