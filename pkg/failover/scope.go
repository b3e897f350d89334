package failover

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// attacherFinalizer is the prefix of the finalizer that is added before ControllerPublishVolume. An
// attachment that has it may be published.
const attacherFinalizer = "external-attacher/"

// checkVolumes requires every volume of the closure to be unambiguous, bound, attached, and usable on
// some node.
func (d *decider) checkVolumes(a *Answer, c *closure) {
	d.checkHandles(a, c)
	for _, m := range c.volumes {
		d.checkClaim(a, m.pv)
		d.checkAttachment(a, c, m)
		d.checkUsable(a, m)
	}
}

// checkHandles refuses PersistentVolumes that share a handle, because a fence cannot distinguish them.
func (d *decider) checkHandles(a *Answer, c *closure) {
	seen := map[volume.Handle]bool{}
	for _, m := range c.volumes {
		if names := d.pvByHandle[m.handle]; len(names) > 1 && !seen[m.handle] {
			seen[m.handle] = true
			a.add(ActionRefuse, CodeAmbiguousHandle, time.Time{}, fmt.Sprintf("the PersistentVolumes %s share one handle, so their attachments cannot be distinguished; keep one of them", strings.Join(names, ", ")))
		}
	}
}

// checkClaim refuses a PersistentVolume and a claim that do not refer to each other, because the
// data's owner is unclear.
func (d *decider) checkClaim(a *Answer, pv *v1.PersistentVolume) {
	ref := pv.Spec.ClaimRef
	if ref == nil {
		a.add(ActionRefuse, CodeClaimMismatch, time.Time{}, "PersistentVolume "+pv.Name+" is not bound to a claim")
		return
	}
	pvc := d.s.Claims[types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}]
	switch {
	case pvc == nil:
		a.add(ActionWait, CodeClaimMissing, time.Time{}, fmt.Sprintf("the claim %s/%s of PersistentVolume %s does not exist", ref.Namespace, ref.Name, pv.Name))
	case pvc.UID != ref.UID:
		a.add(ActionRefuse, CodeClaimMismatch, time.Time{}, fmt.Sprintf("PersistentVolume %s is bound to an earlier claim of the name %s/%s; bind it again", pv.Name, ref.Namespace, ref.Name))
	case pvc.Spec.VolumeName != pv.Name:
		a.add(ActionRefuse, CodeClaimMismatch, time.Time{}, fmt.Sprintf("the claim %s/%s names volume %q and not PersistentVolume %s, which names it; bind it again", ref.Namespace, ref.Name, pvc.Spec.VolumeName, pv.Name))
	}
}

// checkAttachment requires a VolumeAttachment that is or may be published, so that it can be fenced.
// For PersistentVolumes that share a handle, one attachment is enough.
func (d *decider) checkAttachment(a *Answer, c *closure, m *member) {
	va := m.attachment
	switch {
	case va == nil && slices.ContainsFunc(c.volumes, func(other *member) bool { return other.handle == m.handle && other.attachment != nil }):
	case va == nil:
		a.add(ActionWait, CodeAttachmentMissing, time.Time{}, fmt.Sprintf("PersistentVolume %s has no VolumeAttachment on node %s, so it cannot be fenced there; Kubernetes recreates the attachment while a pod uses the volume", m.pv.Name, c.node))
	case volume.Fenced(va):
		a.add(ActionWait, CodeInProgress, time.Time{}, fmt.Sprintf("VolumeAttachment %s is being fenced already", va.Name))
	case !va.Status.Attached && !slices.ContainsFunc(va.Finalizers, func(f string) bool { return strings.HasPrefix(f, attacherFinalizer) }):
		a.add(ActionWait, CodeAttachmentMissing, time.Time{}, fmt.Sprintf("VolumeAttachment %s of PersistentVolume %s was never attached", va.Name, m.pv.Name))
	}
}

// checkUsable blocks the move of a volume that no node could use. The worse of the cluster-wide and
// the node's verdict counts.
func (d *decider) checkUsable(a *Answer, m *member) {
	keys := []volume.Key{{Handle: m.handle}}
	if a.Key.Node != "" {
		keys = append(keys, volume.Key{Handle: m.handle, Node: a.Key.Node})
	}
	for _, key := range keys {
		v, ok := d.verdicts[key]
		switch {
		case !ok:
		case v.State == volume.StateDataLoss:
			a.add(ActionRefuse, CodeVolumeUnusable, time.Time{}, fmt.Sprintf("PersistentVolume %s has lost data%s; moving its pod would not help", m.pv.Name, detail(v)))
		case v.State == volume.StateInaccessible && key.Everywhere() && v.Confirmed:
			a.add(ActionRefuse, CodeVolumeUnusable, time.Time{}, fmt.Sprintf("PersistentVolume %s may be inaccessible from every node%s; check the storage system", m.pv.Name, detail(v)))
		case v.State == volume.StateInaccessible && key.Everywhere():
			a.add(ActionWait, CodeMaybeEverywhere, time.Time{}, fmt.Sprintf("PersistentVolume %s may be inaccessible from every node%s, which is not confirmed yet", m.pv.Name, detail(v)))
		}
	}
}

// Values of volume.ScopeKey.
const (
	scopeEnabled  = "enabled"
	scopeDisabled = "disabled"
)

// checkPods requires every pod of the closure to be movable. One pod vetoes the whole closure.
func (d *decider) checkPods(a *Answer, c *closure, view *nodeView) {
	for _, p := range c.pods {
		d.checkScope(a, p.pod)
		d.checkKind(a, p)
		d.checkStopping(a, p.pod, view)
		d.checkUnsafe(a, p)
	}
}

// checkScope applies the opt-out. The pod overrides its namespace, and an annotation overrides a
// label. An unknown value refuses the move.
func (d *decider) checkScope(a *Answer, pod *v1.Pod) {
	value, where := scopeOf(pod), "pod"
	if value == "" {
		ns := d.s.Namespaces[pod.Namespace]
		if ns == nil {
			a.add(ActionWait, CodeNamespaceMissing, time.Time{}, "there is no Namespace "+pod.Namespace+", which may opt out")
			return
		}
		value, where = scopeOf(ns), "namespace"
	}
	switch value {
	case "", scopeEnabled:
	case scopeDisabled:
		a.add(ActionRefuse, CodeOptedOut, time.Time{}, fmt.Sprintf("pod %s is opted out by %s=%s on the %s", podName(pod), volume.ScopeKey, value, where))
	default:
		a.add(ActionRefuse, CodeScopeInvalid, time.Time{}, fmt.Sprintf("pod %s: %s=%q on the %s is neither %s nor %s", podName(pod), volume.ScopeKey, value, where, scopeEnabled, scopeDisabled))
	}
}

func scopeOf(obj metav1.Object) string {
	return cmp.Or(obj.GetAnnotations()[volume.ScopeKey], obj.GetLabels()[volume.ScopeKey])
}

// checkKind refuses pods that would not come back elsewhere, or that a deletion
// does not stop.
func (d *decider) checkKind(a *Answer, p *podView) {
	pod := p.pod
	owner := metav1.GetControllerOf(pod)
	switch {
	case kube.IsMirror(pod) || owner != nil && owner.Kind == "Node":
		a.add(ActionRefuse, CodeMirror, time.Time{}, "pod "+podName(pod)+" is static: its kubelet runs it from a file and a deletion does not stop it")
	case owner != nil && owner.Kind == "DaemonSet":
		a.add(ActionRefuse, CodeDaemonSet, time.Time{}, "pod "+podName(pod)+" belongs to a DaemonSet and would be recreated on the same node")
	case owner == nil && pod.Annotations[volume.AnnotationAllowOwnerless] == "true":
		a.add(ActionMove, CodeOwnerlessAllowed, time.Time{}, "pod "+podName(pod)+" has no controller and is annotated to allow its permanent deletion")
	case owner == nil:
		a.add(ActionRefuse, CodeOwnerless, time.Time{}, fmt.Sprintf("pod %s has no controller to recreate it; annotate it %s to have it deleted anyway", podName(pod), optIn(pod, volume.AnnotationAllowOwnerless)))
	}
	mountFails := func(u use) bool {
		return u.ours && d.verdicts[volume.Key{Handle: u.handle, Node: pod.Spec.NodeName}].MountFails
	}
	if pod.Status.Phase == v1.PodPending && !slices.ContainsFunc(p.uses, mountFails) {
		a.add(ActionRefuse, CodeNotStarted, time.Time{}, "pod "+podName(pod)+" has not started yet; if it cannot start here, delete it by hand")
	}
}

// optIn formats the annotation that would allow a move, and names the value that the pod has instead.
func optIn(pod *v1.Pod, key string) string {
	if value, ok := pod.Annotations[key]; ok {
		return fmt.Sprintf("%s=true (not %q)", key, value)
	}
	return key + "=true"
}

// checkStopping waits for a terminating pod, unless this move evicted it or its kubelet appears stuck.
func (d *decider) checkStopping(a *Answer, pod *v1.Pod, view *nodeView) {
	if pod.DeletionTimestamp == nil || !view.ready {
		return
	}
	if _, granted := d.s.Memory.Grants[pod.UID]; granted {
		return
	}
	until := pod.DeletionTimestamp.Add(stopSlack)
	switch {
	case d.now.Before(until):
		a.add(ActionWait, CodeBeingStopped, until, fmt.Sprintf("pod %s is being stopped by the kubelet, which has until %s", podName(pod), formatTime(until)))
	case !d.canFence(view):
		a.add(ActionRefuse, CodeCannotStop, time.Time{}, fmt.Sprintf("pod %s should have stopped by %s and nothing can be fenced; set --fence, or power off node %s and taint it %s", podName(pod), formatTime(pod.DeletionTimestamp.Time), view.name, v1.TaintNodeOutOfService))
	default:
		a.add(ActionMove, CodeStopStuck, time.Time{}, fmt.Sprintf("pod %s should have stopped by %s", podName(pod), formatTime(pod.DeletionTimestamp.Time)))
	}
}

// checkUnsafe refuses a pod with writable volumes that cannot be fenced: the old and the new pod could
// both write to them.
func (d *decider) checkUnsafe(a *Answer, p *podView) {
	var unsafe []string
	for i := range p.pod.Spec.Volumes {
		vol := &p.pod.Spec.Volumes[i]
		j := slices.IndexFunc(p.uses, func(u use) bool { return u.volume == vol.Name })
		if j < 0 {
			if what := unsafeSource(vol); what != "" && writable(p.pod, vol) {
				unsafe = append(unsafe, fmt.Sprintf("%s (%s)", vol.Name, what))
			}
			continue
		}
		switch u := p.uses[j]; {
		case u.pv == nil:
			a.add(ActionWait, CodeClaimMissing, time.Time{}, fmt.Sprintf("the claim %s of pod %s, or its PersistentVolume, does not exist, or they are not bound to each other", u.claim, podName(p.pod)))
		case !u.ours && !readOnlyVolume(u.pv) && writable(p.pod, vol):
			unsafe = append(unsafe, fmt.Sprintf("%s (%s)", vol.Name, foreign(u.pv)))
		}
	}
	switch {
	case len(unsafe) == 0:
	case p.pod.Annotations[volume.AnnotationAllowUnsafe] == "true":
		a.add(ActionMove, CodeUnsafeAllowed, time.Time{}, fmt.Sprintf("pod %s is annotated to move despite volumes that cannot be fenced: %s", podName(p.pod), strings.Join(unsafe, ", ")))
	default:
		a.add(ActionRefuse, CodeUnsafeVolume, time.Time{}, fmt.Sprintf("pod %s can write to volumes that cannot be fenced: %s; mount them read-only, or annotate the pod %s", podName(p.pod), strings.Join(unsafe, ", "), optIn(p.pod, volume.AnnotationAllowUnsafe)))
	}
}

// unsafeSource describes an inline volume that outlives the pod, or returns "" for a harmless one.
// Unknown types are unsafe.
func unsafeSource(vol *v1.Volume) string {
	src := &vol.VolumeSource
	switch {
	case src.EmptyDir != nil, src.ConfigMap != nil, src.Secret != nil, src.Projected != nil,
		src.DownwardAPI != nil, src.Image != nil, src.GitRepo != nil:
		return ""
	case src.HostPath != nil:
		return "hostPath " + src.HostPath.Path
	case src.CSI != nil:
		if ptr.Deref(src.CSI.ReadOnly, false) {
			return ""
		}
		return "inline volume of driver " + src.CSI.Driver
	case src.NFS != nil:
		return "nfs"
	case src.ISCSI != nil:
		return "iscsi"
	default:
		return "not attached by this driver"
	}
}

// foreign names the kind of a PersistentVolume that is not ours.
func foreign(pv *v1.PersistentVolume) string {
	switch {
	case pv.Spec.CSI != nil:
		return "driver " + pv.Spec.CSI.Driver
	case pv.Spec.Local != nil:
		return "local volume"
	case pv.Spec.HostPath != nil:
		return "hostPath volume"
	default:
		return "PersistentVolume " + pv.Name
	}
}

// readOnlyVolume reports whether all access modes of the volume are read-only.
func readOnlyVolume(pv *v1.PersistentVolume) bool {
	return len(pv.Spec.AccessModes) > 0 && !slices.ContainsFunc(pv.Spec.AccessModes, func(m v1.PersistentVolumeAccessMode) bool {
		return m != v1.ReadOnlyMany
	})
}

// writable reports whether any container of the pod can write to the volume.
func writable(pod *v1.Pod, vol *v1.Volume) bool {
	if vol.PersistentVolumeClaim != nil && vol.PersistentVolumeClaim.ReadOnly {
		return false
	}
	mounted := func(mounts []v1.VolumeMount, devices []v1.VolumeDevice) bool {
		return slices.ContainsFunc(mounts, func(m v1.VolumeMount) bool { return m.Name == vol.Name && !m.ReadOnly }) ||
			slices.ContainsFunc(devices, func(dev v1.VolumeDevice) bool { return dev.Name == vol.Name })
	}
	container := func(c v1.Container) bool { return mounted(c.VolumeMounts, c.VolumeDevices) }
	return slices.ContainsFunc(pod.Spec.Containers, container) ||
		slices.ContainsFunc(pod.Spec.InitContainers, container) ||
		slices.ContainsFunc(pod.Spec.EphemeralContainers, func(c v1.EphemeralContainer) bool {
			return mounted(c.VolumeMounts, c.VolumeDevices)
		})
}
