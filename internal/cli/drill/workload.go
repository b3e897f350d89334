package drill

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/release"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch/testpod"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	// workloadName begins the name of each drill's objects, and is the value of their nameLabel.
	workloadName  = "ha-sidecar-drill"
	nameLabel     = "app.kubernetes.io/name"
	instanceLabel = "app.kubernetes.io/instance"

	// cleanupTimeout is short, because a pod that was not moved keeps its claim until its machine is back.
	cleanupTimeout = 90 * time.Second
)

func (d *drill) podName() string { return d.name + "-0" }

func (d *drill) claim() scratch.Claim {
	return scratch.Claim{Client: d.servers.client(), Namespace: d.namespace, Name: d.name}
}

// createWorkload creates the claim first, and cleanUp deletes it last, so the claim shows whether anything is left.
func (d *drill) createWorkload(ctx context.Context, node *v1.Node) error {
	d.Step("Starting a writer on a scratch volume of StorageClass %s", d.class)
	labels := map[string]string{nameLabel: workloadName, instanceLabel: d.name}
	meta := metav1.ObjectMeta{Name: d.name, Labels: labels, Annotations: map[string]string{volume.ScopeKey: "enabled"}}

	claim := &v1.PersistentVolumeClaim{ObjectMeta: meta, Spec: v1.PersistentVolumeClaimSpec{
		StorageClassName: &d.class, AccessModes: []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce},
		Resources: v1.VolumeResourceRequirements{Requests: v1.ResourceList{v1.ResourceStorage: d.Size.Quantity}},
	}}
	if _, err := d.servers.client().CoreV1().PersistentVolumeClaims(d.namespace).Create(ctx, claim, metav1.CreateOptions{}); err != nil {
		return fmt.Errorf("creating the scratch claim: %w", err)
	}

	// The successor has the same template, so the node can only be preferred.
	spec := d.PodSpec(testpod.Drill, d.name, d.installed, node)
	spec.Affinity = &v1.Affinity{NodeAffinity: &v1.NodeAffinity{PreferredDuringSchedulingIgnoredDuringExecution: []v1.PreferredSchedulingTerm{
		{Weight: 100, Preference: scratch.SelectNode(v1.NodeSelectorOpIn, node.Name)},
	}}}
	set := &appsv1.StatefulSet{ObjectMeta: meta, Spec: appsv1.StatefulSetSpec{
		ServiceName: d.name, Selector: &metav1.LabelSelector{MatchLabels: labels},
		Template: v1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: spec},
	}}
	if _, err := d.servers.client().AppsV1().StatefulSets(d.namespace).Create(ctx, set, metav1.CreateOptions{}); err != nil {
		return fmt.Errorf("creating the StatefulSet: %w", err)
	}
	return nil
}

// cleanUp forces nothing: a pod on a machine that is cut may still run.
func (d *drill) cleanUp(ctx context.Context, namespace, name string) error {
	d.Step("Cleaning up")
	patient := d.Progress
	patient.Timeout = min(d.Timeout, cleanupTimeout)

	err := patient.Await(ctx, "StatefulSet "+name+" to be deleted", func() error {
		return scratch.Gone(d.servers.try(ctx, func(ctx context.Context, client kubernetes.Interface) error {
			return client.AppsV1().StatefulSets(namespace).Delete(ctx, name, metav1.DeleteOptions{})
		}))
	})
	if err == nil {
		err = scratch.Claim{Client: d.servers.client(), Namespace: namespace, Name: name}.Remove(ctx, patient)
	}
	if err != nil {
		next := status.Next{Why: "Start the machine, if you have cut one. This then finishes the cleanup.", Command: cleanupCommand(namespace)}
		return statuscmd.WithNext(fmt.Errorf("the cleanup is unfinished: %w", err), next)
	}
	return nil
}

func cleanupCommand(namespace string) string {
	return "kubectl ha-sidecar drill --cleanup -n " + release.ShellWord(namespace)
}

// listClaims returns the claims of drills in a namespace, or in all.
func (d *drill) listClaims(ctx context.Context, namespace string) ([]v1.PersistentVolumeClaim, error) {
	list, err := d.servers.client().CoreV1().PersistentVolumeClaims(namespace).List(ctx, metav1.ListOptions{LabelSelector: nameLabel + "=" + workloadName})
	if err != nil {
		return nil, fmt.Errorf("searching for the claims of earlier drills: %w", err)
	}
	return slices.DeleteFunc(list.Items, func(claim v1.PersistentVolumeClaim) bool { return !isOfDrill(&claim) }), nil
}

// isOfDrill is false for a user's claim that has only the label, as a copy would.
func isOfDrill(claim *v1.PersistentVolumeClaim) bool {
	return strings.HasPrefix(claim.Name, workloadName+"-") && claim.Labels[instanceLabel] == claim.Name
}

// checkNoLeftovers keeps two drills from naming two machines.
func (d *drill) checkNoLeftovers(ctx context.Context) error {
	claims, err := d.listClaims(ctx, metav1.NamespaceAll)
	if err != nil || len(claims) == 0 {
		return err
	}

	next := status.Next{Why: "If no other drill is running, remove what is left.", Command: cleanupCommand(claims[0].Namespace)}
	return statuscmd.WithNext(fmt.Errorf("another drill is running, or has left its claim %s/%s", claims[0].Namespace, claims[0].Name), next)
}

func (d *drill) removeLeftovers(ctx context.Context) error {
	claims, err := d.listClaims(ctx, d.connection.Namespace())
	if err != nil {
		return err
	}

	for _, claim := range claims {
		if err := d.cleanUp(ctx, claim.Namespace, claim.Name); err != nil {
			return err
		}
	}
	if err := d.awaitVolumesDeleted(ctx, d.connection.Namespace()); err != nil {
		return err
	}

	d.Say("Nothing is left of a drill.")
	return nil
}

// awaitVolumesDeleted waits for the driver to delete the volumes whose claims an earlier cleanup has deleted. An empty
// namespace stands for all.
func (d *drill) awaitVolumesDeleted(ctx context.Context, namespace string) error {
	patient := d.Progress
	patient.Timeout = min(d.Timeout, cleanupTimeout)

	return patient.Await(ctx, "the driver to delete a scratch volume", func() error {
		list, err := d.servers.client().CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
		if err != nil {
			return err
		}

		for _, pv := range list.Items {
			claim := pv.Spec.ClaimRef
			wasOfDrill := claim != nil && strings.HasPrefix(claim.Name, workloadName+"-") && (namespace == "" || claim.Namespace == namespace)
			if wasOfDrill && pv.Status.Phase != v1.VolumeBound && pv.Spec.PersistentVolumeReclaimPolicy == v1.PersistentVolumeReclaimDelete {
				return fmt.Errorf("it still exists; see the events of kubectl describe pv %s", pv.Name)
			}
		}
		return nil
	})
}
