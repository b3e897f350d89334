package placement

import (
	"fmt"
	"slices"
	"strings"

	"github.com/go-logr/logr"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/component-helpers/storage/ephemeral"
	volumehelpers "k8s.io/component-helpers/storage/volume"
	csitranslation "k8s.io/csi-translation-lib"
	"k8s.io/utils/ptr"
)

// claim is a pod's use of a PersistentVolumeClaim.
type claim struct {
	key types.NamespacedName
	pvc *v1.PersistentVolumeClaim
	// pv is nil where the claim has none yet.
	pv *v1.PersistentVolume
	// recreated is true for a generic ephemeral volume of a pod that leaves: the
	// successor gets a claim and a volume of its own, wherever it runs.
	recreated bool
	// foreign is true for a claim that has the name of the pod's ephemeral volume but another owner.
	foreign bool
}

func (c *Cluster) claimsOf(pod *v1.Pod) []claim {
	var claims []claim
	for i := range pod.Spec.Volumes {
		found := claim{key: types.NamespacedName{Namespace: pod.Namespace}}
		switch vol := &pod.Spec.Volumes[i]; {
		case vol.PersistentVolumeClaim != nil:
			found.key.Name = vol.PersistentVolumeClaim.ClaimName
		case vol.Ephemeral != nil:
			found.key.Name = ephemeral.VolumeClaimName(pod, vol)
			found.recreated = pod.Spec.NodeName != ""
		default:
			continue
		}
		found.pvc = c.objects.Claim(found.key)
		if found.pvc != nil && found.pvc.Spec.VolumeName != "" {
			found.pv = c.objects.Volume(found.pvc.Spec.VolumeName)
		}
		found.foreign = found.pvc != nil && pod.Spec.Volumes[i].Ephemeral != nil && ephemeral.VolumeIsForPod(pod, found.pvc) != nil
		claims = append(claims, found)
	}
	return claims
}

// filterVolumeBinding checks the node affinity of the pod's volumes, and finds claims that keep the
// pod from running anywhere. The topology of an unbound claim depends on its StorageClass and is not
// checked.
func (m *member) filterVolumeBinding(node *v1.Node) string {
	for _, c := range m.claims {
		if c.recreated {
			continue
		}
		switch pvc := c.pvc; {
		case pvc == nil:
			return "cannot run the pod: claim " + c.key.String() + " does not exist"
		case c.foreign:
			return "cannot run the pod: claim " + c.key.String() + " does not belong to the pod"
		case pvc.DeletionTimestamp != nil:
			return "cannot run the pod: claim " + c.key.String() + " is being deleted"
		case pvc.Status.Phase == v1.ClaimLost:
			return "cannot run the pod: claim " + c.key.String() + " has lost its PersistentVolume"
		case pvc.Spec.VolumeName == "":
			if at, ok := pvc.Annotations[volumehelpers.AnnSelectedNode]; ok && at != node.Name {
				return "cannot run the pod: the volume of claim " + c.key.String() + " is being made for node " + at
			}
			continue
		case c.pv == nil || !bound(pvc, c.pv):
			return "cannot run the pod: claim " + c.key.String() + " is not bound to PersistentVolume " + pvc.Spec.VolumeName
		}

		pv, err := c.translated(m.g.c.objects.CSINode(node.Name))
		switch {
		case err != nil:
			return "cannot run the pod: PersistentVolume " + c.pv.Name + " cannot be translated for its CSI driver: " + err.Error()
		case volumehelpers.CheckNodeAffinity(pv, node.Labels) != nil:
			return "cannot reach PersistentVolume " + pv.Name
		}
	}
	return ""
}

// bound reports whether a claim and the PersistentVolume that it names belong to
// each other. Kubernetes confirms that with an annotation in the same second.
func bound(pvc *v1.PersistentVolumeClaim, pv *v1.PersistentVolume) bool {
	ref := pv.Spec.ClaimRef
	refersBack := ref != nil && ref.Namespace == pvc.Namespace && ref.Name == pvc.Name && ref.UID == pvc.UID
	return refersBack || metav1.HasAnnotation(pvc.ObjectMeta, volumehelpers.AnnBindCompleted)
}

// translated returns the volume in CSI form if the node has migrated its in-tree plugin. The scheduler
// rejects a pod whose volume cannot be translated.
func (c *claim) translated(csiNode *storagev1.CSINode) (*v1.PersistentVolume, error) {
	if c.pv.Spec.CSI != nil || csiNode == nil {
		return c.pv, nil
	}

	plugin, err := csitranslation.New().GetInTreePluginNameFromSpec(c.pv, nil)
	migrated := err == nil && slices.Contains(strings.Split(csiNode.Annotations[v1.MigratedPluginsAnnotationKey], ","), plugin)
	if !migrated {
		return c.pv, nil
	}
	return csitranslation.New().TranslateInTreePVToCSI(logr.Discard(), c.pv)
}

// zoneLabels are the labels by which a PersistentVolume without node affinity may
// be tied to a zone, with the present name of each.
var zoneLabels = map[string]string{
	v1.LabelTopologyZone: v1.LabelTopologyZone, v1.LabelTopologyRegion: v1.LabelTopologyRegion,
	v1.LabelFailureDomainBetaZone: v1.LabelTopologyZone, v1.LabelFailureDomainBetaRegion: v1.LabelTopologyRegion,
}

// filterVolumeZone compares zoneLabels. A node that has none of them is in every zone.
func (m *member) filterVolumeZone(node *v1.Node) string {
	zoned := false
	for key := range zoneLabels {
		_, ok := node.Labels[key]
		zoned = zoned || ok
	}
	if !zoned {
		return ""
	}

	for _, c := range m.claims {
		if c.recreated || c.pv == nil {
			continue
		}
		for key, present := range zoneLabels {
			if c.pv.Labels[key] == "" {
				continue
			}
			zones := strings.Split(c.pv.Labels[key], "__")
			if slices.Contains(zones, "") { // the label is malformed
				continue
			}

			value, ok := node.Labels[key]
			if !ok {
				value, ok = node.Labels[present]
			}
			if !ok || !slices.Contains(zones, value) {
				return "is not in the zone of PersistentVolume " + c.pv.Name
			}
		}
	}
	return ""
}

// filterVolumeConflicts finds volumes that another pod uses exclusively: a ReadWriteOncePod claim on
// any node, or an inline disk on this node.
func (m *member) filterVolumeConflicts(s *nodeState) string {
	for _, c := range m.claims {
		if c.recreated || c.pvc == nil || !slices.Contains(c.pvc.Spec.AccessModes, v1.ReadWriteOncePod) {
			continue
		}
		if by := m.user(s, c.key.Name); by != "" {
			return "cannot run the pod: claim " + c.key.String() + " is for one pod (ReadWriteOncePod), and pod " + by + " uses it"
		}
	}

	for i := range m.pod.Spec.Volumes {
		vol := &m.pod.Spec.Volumes[i]
		by := m.g.nameFirst(s.pods, func(other *podInfo) bool {
			return slices.ContainsFunc(other.pod.Spec.Volumes, func(theirs v1.Volume) bool { return sameDisk(vol, &theirs) })
		})
		if by != "" {
			return "runs pod " + by + ", which uses the disk of volume " + vol.Name
		}
	}
	return ""
}

// user finds another pod that uses a claim.
func (m *member) user(s *nodeState, name string) string {
	uses := func(info *podInfo) bool {
		return info.pod.Namespace == m.pod.Namespace && slices.ContainsFunc(info.pod.Spec.Volumes, func(vol v1.Volume) bool {
			return vol.PersistentVolumeClaim != nil && vol.PersistentVolumeClaim.ClaimName == name
		})
	}

	preempted := map[types.UID]bool{}
	for _, info := range s.preempted {
		preempted[info.pod.UID] = true
	}

	all := slices.Clone(s.added)
	m.g.eachPod(map[string]bool{m.pod.Namespace: true}, func(pod *v1.Pod, _ *v1.Node) {
		if !preempted[pod.UID] {
			all = append(all, &podInfo{pod: pod})
		}
	})
	return m.g.nameFirst(all, uses)
}

// sameDisk reports whether two volumes use one disk in modes that conflict.
func sameDisk(a, b *v1.Volume) bool {
	switch {
	case a.GCEPersistentDisk != nil && b.GCEPersistentDisk != nil:
		x := a.GCEPersistentDisk
		y := b.GCEPersistentDisk
		written := !x.ReadOnly || !y.ReadOnly
		return written && x.PDName == y.PDName
	case a.AWSElasticBlockStore != nil && b.AWSElasticBlockStore != nil:
		return a.AWSElasticBlockStore.VolumeID == b.AWSElasticBlockStore.VolumeID
	case a.ISCSI != nil && b.ISCSI != nil:
		written := !a.ISCSI.ReadOnly || !b.ISCSI.ReadOnly
		return written && a.ISCSI.IQN == b.ISCSI.IQN
	case a.RBD != nil && b.RBD != nil:
		x := a.RBD
		y := b.RBD
		written := !x.ReadOnly || !y.ReadOnly
		sameImage := x.RBDPool == y.RBDPool && x.RBDImage == y.RBDImage &&
			slices.ContainsFunc(x.CephMonitors, func(monitor string) bool { return slices.Contains(y.CephMonitors, monitor) })
		return written && sameImage
	}
	return false
}

type volumeID struct{ driver, handle string }

// volumesOf lists the pod's volumes that count towards their drivers' limits. The value is false for
// migrated in-tree volumes. Unbound claims are left out because their driver is unknown.
func (c *Cluster) volumesOf(info *podInfo) map[volumeID]bool {
	if info.volumes != nil {
		return info.volumes
	}

	info.volumes = map[volumeID]bool{}
	translator := csitranslation.New()
	translated := func(pv *v1.PersistentVolume, err error) {
		if err == nil && pv.Spec.CSI != nil {
			info.volumes[volumeID{pv.Spec.CSI.Driver, pv.Spec.CSI.VolumeHandle}] = false
		}
	}

	for _, cl := range c.claimsOf(info.pod) {
		switch {
		case cl.pv == nil:
			continue
		case cl.pv.Spec.CSI != nil && info.isSuccessor && cl.recreated:
			info.volumes[volumeID{cl.pv.Spec.CSI.Driver, "new for " + cl.key.String()}] = true
		case cl.pv.Spec.CSI != nil:
			info.volumes[volumeID{cl.pv.Spec.CSI.Driver, cl.pv.Spec.CSI.VolumeHandle}] = true
		case translator.IsPVMigratable(cl.pv):
			translated(translator.TranslateInTreePVToCSI(logr.Discard(), cl.pv))
		}
	}

	for i := range info.pod.Spec.Volumes {
		if vol := &info.pod.Spec.Volumes[i]; translator.IsInlineMigratable(vol) {
			translated(translator.TranslateInTreeInlineVolumeToCSI(logr.Discard(), vol, info.pod.Namespace))
		}
	}

	return info.volumes
}

// filterVolumeLimits applies the limits that drivers have for the node. A volume counts
// once, however many pods use it, and also while it is attached without a pod.
func (m *member) filterVolumeLimits(s *nodeState) string {
	own := m.g.c.volumesOf(m.podInfo)
	if len(own) == 0 {
		return ""
	}

	csiNode := m.g.c.objects.CSINode(s.node.Name)
	missing := ""
	for id, native := range own {
		if csiNode == nil && !native {
			continue // Without a CSINode the scheduler treats the volume as in-tree.
		}
		driver := m.g.c.objects.CSIDriver(id.driver)
		lacked := driver != nil && ptr.Deref(driver.Spec.PreventPodSchedulingIfMissing, false) && !hasDriver(csiNode, id.driver)
		if lacked && sortsFirst(id.driver, missing) {
			missing = id.driver
		}
	}
	switch {
	case missing != "":
		return "does not run driver " + missing
	case csiNode == nil:
		return ""
	}

	for i := range csiNode.Spec.Drivers {
		driver := &csiNode.Spec.Drivers[i]
		if driver.Allocatable == nil || driver.Allocatable.Count == nil {
			continue
		}

		used := m.g.c.used(s, driver.Name)
		there := len(used)
		more := 0
		for id := range own {
			if id.driver == driver.Name && !used[id] {
				more++
			}
		}

		if more > 0 && there+more > int(*driver.Allocatable.Count) {
			return fmt.Sprintf("may have %d volumes of driver %s and has %d", *driver.Allocatable.Count, driver.Name, there)
		}
	}
	return ""
}

func hasDriver(csiNode *storagev1.CSINode, driver string) bool {
	return csiNode != nil && slices.ContainsFunc(csiNode.Spec.Drivers, func(d storagev1.CSINodeDriver) bool { return d.Name == driver })
}

// used lists the driver's volumes on the node: true for those that a pod uses,
// false for those that are merely attached.
func (c *Cluster) used(s *nodeState, driver string) map[volumeID]bool {
	used := map[volumeID]bool{}
	for _, va := range c.objects.AttachmentsOn(s.node.Name) {
		if source := va.Spec.Source.PersistentVolumeName; va.Spec.Attacher == driver && source != nil {
			if pv := c.objects.Volume(*source); pv != nil && pv.Spec.CSI != nil {
				used[volumeID{driver, pv.Spec.CSI.VolumeHandle}] = false
			}
		}
	}

	for _, info := range s.pods {
		for id := range c.volumesOf(info) {
			if id.driver == driver {
				used[id] = true
			}
		}
	}
	return used
}
