package provisionmodel

import (
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

const (
	maxClaims    = 3
	policyRetain = v1.PersistentVolumeReclaimRetain
	policyDelete = v1.PersistentVolumeReclaimDelete
)

// edit performs a random user action or failure.
func (w *world) edit() {
	pv, claim := pick(w, all[v1.PersistentVolume](w.api.Changes(), volumes)), pick(w, all[v1.PersistentVolumeClaim](w.api.Changes(), claims))
	switch n := w.draw("edit", 50); {
	case n < 15:
		w.newClaim(claim)
	case n < 23 && claim != nil:
		w.logf("claim %s is deleted", claim.Name)
		w.remove(claim.Name)
	case n >= 23 && n < 41 && pv != nil:
		w.editVolume(pv, n-23)
	case n >= 41 && n < 44 && w.replica != nil:
		w.kill()
	case n >= 44 && n < 47 && w.nodes:
		w.changeNodes()
	case n >= 47:
		w.recreateClass()
	}
}

// recreateClass recreates a class with other parameters.
func (w *world) recreateClass() {
	class := pick(w, all[storagev1.StorageClass](w.api.Changes(), classes))
	w.classVersion++
	w.logf("class %s is recreated, version %d", class.Name, w.classVersion)
	check(w.client.StorageV1().StorageClasses().Delete(w.ctx, class.Name, metav1.DeleteOptions{}))
	class.ObjectMeta = metav1.ObjectMeta{Name: class.Name}
	class.Parameters = map[string]string{"corrected": fmt.Sprint(w.classVersion)}
	must(w.client.StorageV1().StorageClasses().Create(w.ctx, class, metav1.CreateOptions{}))
}

// editVolume applies one of 18 edits to a PersistentVolume. Edits from 10 on also delete it.
func (w *world) editVolume(pv *v1.PersistentVolume, n int) {
	policy, ref := &pv.Spec.PersistentVolumeReclaimPolicy, pv.Spec.ClaimRef
	switch {
	case n < 8 && pv.DeletionTimestamp == nil:
		*policy = []v1.PersistentVolumeReclaimPolicy{policyDelete, policyRetain}[n%2]
		if *policy == policyDelete {
			w.ordered.Store(pv.Name, true)
		}
	// Its volume can be used again. A directory that is named after one claim is not given to another.
	case n >= 8 && n < 10 && pv.Status.Phase == v1.VolumeReleased && !w.subDirs:
		pv.Spec.ClaimRef = nil
	case n >= 10 && n < 15: // keep only the data
		if ref != nil && uses(w.api.Changes(), ref, "", pv.Name) {
			w.remove(ref.Name)
		}
		*policy = policyRetain
	}
	w.logf("%s gets the policy %s, for %v", pv.Name, *policy, pv.Spec.ClaimRef)
	must(w.client.CoreV1().PersistentVolumes().Update(w.ctx, pv, metav1.UpdateOptions{}))
	// Without Retain or our finalizer, deletion leaks the volume, as documented.
	if n >= 10 && (*policy == policyRetain || slices.Contains(pv.Finalizers, provisioner.Finalizer)) {
		w.logf("%s is deleted", pv.Name)
		check(w.client.CoreV1().PersistentVolumes().Delete(w.ctx, pv.Name, metav1.DeleteOptions{}))
	}
}

// newClaim creates a claim, which may be a clone of source.
func (w *world) newClaim(source *v1.PersistentVolumeClaim) {
	name := fmt.Sprintf("claim-%d", w.draw("claim", maxClaims))
	if w.claim(name) != nil {
		return
	}
	w.claimsCreated++
	claim := &v1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(fmt.Sprint(w.claimsCreated)), Annotations: map[string]string{provisioner.AnnotationStorageProvisioner: driverName}},
		Spec: v1.PersistentVolumeClaimSpec{
			AccessModes: []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce}, StorageClassName: new([]string{"retain", "delete"}[w.draw("class", 2)]),
			Resources: v1.VolumeResourceRequirements{Requests: v1.ResourceList{v1.ResourceStorage: resource.MustParse("1Gi")}},
		},
		Status: v1.PersistentVolumeClaimStatus{Phase: v1.ClaimPending},
	}
	if w.clones && source != nil && w.draw("clone", 3) == 0 {
		claim.Spec.DataSource = &v1.TypedLocalObjectReference{Kind: "PersistentVolumeClaim", Name: source.Name}
	}
	w.logf("claim %s (%s) is created, of class %s, from %v", name, claim.UID, *claim.Spec.StorageClassName, claim.Spec.DataSource)
	must(w.client.CoreV1().PersistentVolumeClaims(namespace).Create(w.ctx, claim, metav1.CreateOptions{}))
}

func (w *world) remove(claim string) {
	check(w.client.CoreV1().PersistentVolumeClaims(namespace).Delete(w.ctx, claim, metav1.DeleteOptions{}))
}

func (w *world) newClasses() {
	mode := storagev1.VolumeBindingImmediate
	if w.nodes {
		mode = storagev1.VolumeBindingWaitForFirstConsumer
	}
	for _, policy := range []v1.PersistentVolumeReclaimPolicy{policyRetain, policyDelete} {
		class := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: strings.ToLower(string(policy))}, Provisioner: driverName, ReclaimPolicy: &policy, VolumeBindingMode: &mode}
		must(w.client.StorageV1().StorageClasses().Create(w.ctx, class, metav1.CreateOptions{}))
	}
}

// changeNodes deletes a node, or recreates all nodes if none is left.
func (w *world) changeNodes() {
	if node := pick(w, all[v1.Node](w.api.Changes(), nodes)); node != nil {
		w.logf("node %s is deleted", node.Name)
		check(w.client.CoreV1().Nodes().Delete(w.ctx, node.Name, metav1.DeleteOptions{}))
		check(w.client.StorageV1().CSINodes().Delete(w.ctx, node.Name, metav1.DeleteOptions{}))
		return
	}
	w.newNodes()
}

func (w *world) newNodes() {
	for _, name := range []string{"node-1", "node-2", "node-3"} {
		if !w.nodes || fakeapi.Get[v1.Node](w.api, "", name) != nil {
			continue
		}
		meta := metav1.ObjectMeta{Name: name, Labels: map[string]string{"host": name}}
		must(w.client.CoreV1().Nodes().Create(w.ctx, &v1.Node{ObjectMeta: meta}, metav1.CreateOptions{}))
		must(w.client.StorageV1().CSINodes().Create(w.ctx, &storagev1.CSINode{ObjectMeta: meta, Spec: storagev1.CSINodeSpec{
			Drivers: []storagev1.CSINodeDriver{{Name: driverName, NodeID: name, TopologyKeys: []string{"host"}}},
		}}, metav1.CreateOptions{}))
	}
}
