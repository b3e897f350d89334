//go:build integration

package dropin

import (
	"fmt"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// role is one of the claims of a sequence.
type role int

const (
	original role = iota
	clone
	// successor has the name of the original, after that is gone.
	successor
	roles
)

// node is one of the two nodes of a sequence, which both sides share.
type node int

const (
	nodeA node = iota
	nodeB
	nodes
)

func (n node) zone() string { return [nodes]string{"a", "b"}[n] }

func (n node) name(sequence string) string { return sequence + "-" + n.zone() }

// id is the node's first ID at the drivers, and newID that of its next machine.
func (n node) id() string    { return "machine-" + n.zone() }
func (n node) newID() string { return "replacement-" + n.zone() }

// noZone is the zone of the spare node while there is none.
const noZone = ""

// setting is what a sequence begins with.
type setting struct {
	habits []habit
	// delayed is WaitForFirstConsumer, and shared is ReadWriteMany.
	delayed, shared bool
}

// user plays one sequence on one side. It also plays the scheduler and the attach-detach controller.
type user struct {
	*world
	setting
	side     side
	sequence string
	storage  *storage
	// uids are those of the claims that it has created.
	uids [roles]types.UID
	// lacksNodeA holds while that node is deleted.
	lacksNodeA bool
}

// name is that of the class, and starts those of the other objects without a namespace.
func (u *user) name() string { return u.side.namespace + "-" + u.sequence }

func (u *user) claimName(r role) string {
	if r == clone {
		return u.sequence + "-clone"
	}
	return u.sequence
}

func (u *user) pvName(r role) string { return "pvc-" + string(u.uids[r]) }

// copyName is that of a second PersistentVolume of the original's volume.
func (u *user) copyName() string { return u.name() + "-copy" }

func (u *user) attachmentName(n node) string { return n.name(u.name()) }

func (u *user) createClass(tier string) {
	class := &storagev1.StorageClass{
		ObjectMeta: metav1.ObjectMeta{Name: u.name()}, Provisioner: u.side.driver.name,
		Parameters: map[string]string{parameterAccount: u.sequence, "tier": tier},
	}
	if u.storage.has(imports) {
		class.Parameters[parameterImport] = imported
	}
	if u.storage.has(namesAfterClaim) {
		class.Parameters[parameterSubDir] = "${pvc.metadata.name}"
	}
	if u.delayed {
		class.VolumeBindingMode = new(storagev1.VolumeBindingWaitForFirstConsumer)
	}
	_, err := u.Client.StorageV1().StorageClasses().Create(u.ctx, class, metav1.CreateOptions{})
	u.must(err)
}

func (u *user) deleteClass() {
	u.mustUnlessGone(u.Client.StorageV1().StorageClasses().Delete(u.ctx, u.name(), metav1.DeleteOptions{}))
}

// claimSize is not a whole number of GiB.
var claimSize = resource.MustParse("10G")

// createClaim also selects a node if the class waits for one. A clone's pod is on the other node.
func (u *user) createClaim(r role) {
	claim, err := u.NewClaim(u.ctx, u.claimName(r), u.name(), func(claim *v1.PersistentVolumeClaim) {
		claim.Namespace = u.side.namespace
		claim.Spec.Resources.Requests[v1.ResourceStorage] = claimSize
		if u.shared {
			claim.Spec.AccessModes = []v1.PersistentVolumeAccessMode{v1.ReadWriteMany}
		}
		selected := nodeA
		if r == clone {
			selected = nodeB
			claim.Spec.DataSource = &v1.TypedLocalObjectReference{Kind: "PersistentVolumeClaim", Name: u.claimName(original)}
		}
		if u.delayed {
			claim.Annotations = map[string]string{selectedNode: selected.name(u.sequence)}
		}
	})
	u.must(err)
	u.uids[r] = claim.UID
}

const selectedNode = "volume.kubernetes.io/selected-node"

func (u *user) deleteClaim(r role) {
	u.mustUnlessGone(u.Client.CoreV1().PersistentVolumeClaims(u.side.namespace).Delete(u.ctx, u.claimName(r), metav1.DeleteOptions{}))
}

func (u *user) patchClaim(kind types.PatchType, patch string) {
	_, err := u.Client.CoreV1().PersistentVolumeClaims(u.side.namespace).Patch(u.ctx, u.claimName(original), kind, []byte(patch), metav1.PatchOptions{})
	u.mustUnlessGone(err)
}

func (u *user) patchPV(patch string) {
	_, err := u.Client.CoreV1().PersistentVolumes().Patch(u.ctx, u.pvName(original), types.MergePatchType, []byte(patch), metav1.PatchOptions{})
	u.mustUnlessGone(err)
}

func (u *user) setPolicy(policy v1.PersistentVolumeReclaimPolicy) {
	u.patchPV(fmt.Sprintf(`{"spec":{"persistentVolumeReclaimPolicy":%q}}`, policy))
}

func (u *user) deletePV() {
	u.mustUnlessGone(u.Client.CoreV1().PersistentVolumes().Delete(u.ctx, u.pvName(original), metav1.DeleteOptions{}))
}

// copyPV creates a second PersistentVolume of the original's volume.
func (u *user) copyPV(change func(*v1.PersistentVolume)) {
	pv, err := u.Client.CoreV1().PersistentVolumes().Get(u.ctx, u.pvName(original), metav1.GetOptions{})
	u.must(err)
	pv.ObjectMeta = metav1.ObjectMeta{Name: u.copyName(), Annotations: map[string]string{provisionedBy: pv.Annotations[provisionedBy]}}
	change(pv)
	_, err = u.Client.CoreV1().PersistentVolumes().Create(u.ctx, pv, metav1.CreateOptions{})
	u.must(err)
}

const provisionedBy = "pv.kubernetes.io/provisioned-by"

func (u *user) attach(n node) {
	_, err := u.Client.StorageV1().VolumeAttachments().Create(u.ctx, &storagev1.VolumeAttachment{
		ObjectMeta: metav1.ObjectMeta{Name: u.attachmentName(n)},
		Spec: storagev1.VolumeAttachmentSpec{
			Attacher: u.side.driver.name, NodeName: n.name(u.sequence), Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: new(u.pvName(original))},
		},
	}, metav1.CreateOptions{})
	u.must(err)
}

func (u *user) detach(n node) {
	u.mustUnlessGone(u.Client.StorageV1().VolumeAttachments().Delete(u.ctx, u.attachmentName(n), metav1.DeleteOptions{}))
}

func (u *user) removeAttachmentFinalizers(n node) {
	_, err := u.Client.StorageV1().VolumeAttachments().Patch(u.ctx, u.attachmentName(n), types.MergePatchType, []byte(`{"metadata":{"finalizers":null}}`), metav1.PatchOptions{})
	u.mustUnlessGone(err)
}

// disk returns that of a claim, or nil. The driver must be locked.
func (u *user) disk(r role) *disk {
	disks := u.storage.replies[u.pvName(r)]
	if len(disks) == 0 {
		return nil
	}
	return disks[len(disks)-1]
}

func (u *user) detachAtStorage() {
	u.side.driver.locked(func() { u.disk(original).nodeIDs = nil })
}

func (u *user) setFault(m method, f fault) {
	u.side.driver.locked(func() { u.storage.faults[m] = f })
}

func (u *user) heal() {
	u.side.driver.locked(func() { clear(u.storage.faults) })
}

// deleteNodeA removes the node that both sides share. It is already gone for the second side.
func (u *user) deleteNodeA() {
	u.deleteNode(nodeA.name(u.sequence))
	u.lacksNodeA = true
}

// addNodeA creates the node again, with its first ID. Both sides share it, so only ours does that.
func (u *user) addNodeA() {
	if u.side == u.ours {
		u.createNode(nodeA.name(u.sequence), nodeA)
	}
	u.lacksNodeA = false
}

func (w *world) createNode(name string, n node) { w.createNodeIn(n.zone(), name, n.id()) }

func (w *world) createNodeIn(zone, name, id string) {
	_, err := w.Client.CoreV1().Nodes().Create(w.ctx, &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{zoneKey: zone}}}, metav1.CreateOptions{})
	w.must(err)
	w.registerDrivers(name, id)
}

// moveSpareNode deletes the spare node, and creates another in the zone unless that is noZone. A spare node is the only
// one in its zone, so this changes the topology of every claim with immediate binding.
func (w *world) moveSpareNode(zone string) {
	if w.spareZone != noZone {
		w.deleteNode("spare-" + w.spareZone)
	}
	if zone != noZone {
		w.createNodeIn(zone, "spare-"+zone, "machine-"+zone)
	}
	w.spareZone = zone
}

func (w *world) registerDrivers(name, id string) {
	w.mustUnlessGone(w.Client.StorageV1().CSINodes().Delete(w.ctx, name, metav1.DeleteOptions{}))
	csiNode := &storagev1.CSINode{ObjectMeta: metav1.ObjectMeta{Name: name}}
	for _, driver := range []string{rig.Driver, rig.SecondDriver} {
		csiNode.Spec.Drivers = append(csiNode.Spec.Drivers, storagev1.CSINodeDriver{Name: driver, NodeID: id, TopologyKeys: []string{zoneKey}})
	}
	_, err := w.Client.StorageV1().CSINodes().Create(w.ctx, csiNode, metav1.CreateOptions{})
	w.must(err)
}

func (w *world) deleteNode(name string) {
	w.mustUnlessGone(w.Client.CoreV1().Nodes().Delete(w.ctx, name, metav1.DeleteOptions{}))
	w.mustUnlessGone(w.Client.StorageV1().CSINodes().Delete(w.ctx, name, metav1.DeleteOptions{}))
}

func (w *world) mustUnlessGone(err error) {
	w.t.Helper()
	if !apierrors.IsNotFound(err) {
		w.must(err)
	}
}
