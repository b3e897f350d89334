package failover

import (
	"cmp"
	"slices"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// nodeView is a node with its pods and attachments.
type nodeView struct {
	name  string
	node  *v1.Node
	ready bool
	// pods are those that have not finished, in order of their names.
	pods []*podView
	// users has the pods by PersistentVolume, for the driver's volumes only.
	users map[string][]*podView
	// attachments are by PV.
	attachments map[string]*storagev1.VolumeAttachment
	// departures are the moves off the node that earlier answers have planned.
	departures []departure
}

// podView is a pod and the claims it uses.
type podView struct {
	pod  *v1.Pod
	uses []use
}

// use is a pod's volume that refers to a claim.
type use struct {
	// volume is the name in the pod's spec.
	volume string
	claim  types.NamespacedName
	// pv is nil if the claim or its PersistentVolume is missing, or the PersistentVolume is bound to
	// another claim.
	pv *v1.PersistentVolume
	// ours is true for a volume of the driver. Only then is handle set.
	ours   bool
	handle volume.Handle
}

// closure is the set of pods and volumes that must move together.
type closure struct {
	node    string
	pods    []*podView
	volumes []*member
}

// member is a volume of a closure.
type member struct {
	pv     *v1.PersistentVolume
	handle volume.Handle
	// attachment may be nil.
	attachment *storagev1.VolumeAttachment
	users      []*podView
}

// view builds the view of a node, once.
func (d *decider) view(name string) *nodeView {
	if view, ok := d.views[name]; ok {
		return view
	}
	view := &nodeView{
		name: name, node: d.s.Nodes[name], ready: d.ready(name),
		users:       map[string][]*podView{},
		attachments: map[string]*storagev1.VolumeAttachment{},
	}
	for _, pod := range d.s.Pods[name] {
		if name != "" && pod.Spec.NodeName == name && !kube.Finished(pod) {
			view.pods = append(view.pods, d.podView(pod))
		}
	}
	slices.SortFunc(view.pods, func(a, b *podView) int {
		return cmp.Or(cmp.Compare(a.pod.Namespace, b.pod.Namespace), cmp.Compare(a.pod.Name, b.pod.Name))
	})
	for _, p := range view.pods {
		seen := map[string]bool{}
		for _, u := range p.uses {
			if u.ours && !seen[u.pv.Name] {
				seen[u.pv.Name] = true
				view.users[u.pv.Name] = append(view.users[u.pv.Name], p)
			}
		}
	}
	for _, va := range d.s.Attachments[name] {
		source := va.Spec.Source.PersistentVolumeName
		if va.Spec.Attacher == d.s.Policy.DriverName && va.Spec.NodeName == name && source != nil {
			view.attachments[*source] = va
		}
	}
	d.views[name] = view
	return view
}

// podView resolves the claims of a pod.
func (d *decider) podView(pod *v1.Pod) *podView {
	p := &podView{pod: pod}
	claims := kube.ClaimNames(pod)
	for i := range pod.Spec.Volumes {
		name := pod.Spec.Volumes[i].Name
		claim, ok := claims[name]
		if !ok {
			continue
		}
		u := use{volume: name, claim: types.NamespacedName{Namespace: pod.Namespace, Name: claim}}
		if pvc := d.s.Claims[u.claim]; pvc != nil && pvc.Spec.VolumeName != "" {
			u.pv = d.s.Volumes[pvc.Spec.VolumeName]
		}
		// A claim can name any PersistentVolume, but no kubelet mounts one that is bound to another
		// claim. checkClaim compares the UIDs.
		if u.pv != nil {
			if ref := u.pv.Spec.ClaimRef; ref != nil && (ref.Namespace != pod.Namespace || ref.Name != claim) {
				u.pv = nil
			}
		}
		if u.pv != nil {
			u.handle, u.ours = handleOf(u.pv, d.s.Policy.DriverName)
		}
		p.uses = append(p.uses, u)
	}
	return p
}

// closure follows volumes to pods and pods to volumes until nothing is added. It includes
// PersistentVolumes with the same handle, because a fence affects them all. A network fence cuts off a
// whole node, so on a failed node it includes every volume of the driver.
func (d *decider) closure(view *nodeView, roots []*v1.PersistentVolume) *closure {
	if d.s.Policy.Fence == FenceNetwork && !view.ready {
		for _, p := range view.pods {
			for _, u := range p.uses {
				if u.ours {
					roots = append(roots, u.pv)
				}
			}
		}
	}
	return reach(view, roots, func(u use) []*v1.PersistentVolume { return d.volumesWithHandle(u.handle) })
}

// volumesWithHandle lists the PersistentVolumes of a handle, in order of their names.
func (d *decider) volumesWithHandle(handle volume.Handle) []*v1.PersistentVolume {
	names := d.pvByHandle[handle]
	pvs := make([]*v1.PersistentVolume, len(names))
	for i, name := range names {
		pvs[i] = d.s.Volumes[name]
	}
	return pvs
}

// reach collects the pods and volumes that are reachable from roots. follow returns the volumes to
// visit for each of the driver's volumes in a pod.
func reach(view *nodeView, roots []*v1.PersistentVolume, follow func(use) []*v1.PersistentVolume) *closure {
	c := &closure{node: view.name}
	volumes, pods := map[string]bool{}, map[types.UID]bool{}
	for queue := slices.Clone(roots); len(queue) > 0; queue = queue[1:] {
		pv := queue[0]
		if volumes[pv.Name] {
			continue
		}
		volumes[pv.Name] = true
		c.volumes = append(c.volumes, &member{
			pv: pv, handle: volume.Handle(kube.CSISource(pv).VolumeHandle), attachment: view.attachments[pv.Name], users: view.users[pv.Name],
		})
		for _, p := range view.users[pv.Name] {
			if pods[p.pod.UID] {
				continue
			}
			pods[p.pod.UID] = true
			c.pods = append(c.pods, p)
			for _, u := range p.uses {
				if u.ours {
					queue = append(queue, follow(u)...)
				}
			}
		}
	}
	slices.SortFunc(c.volumes, func(a, b *member) int { return cmp.Compare(a.pv.Name, b.pv.Name) })
	slices.SortFunc(c.pods, func(a, b *podView) int {
		return cmp.Or(cmp.Compare(a.pod.Namespace, b.pod.Namespace), cmp.Compare(a.pod.Name, b.pod.Name))
	})
	return c
}

// refs renders the closure as plain names.
func (c *closure) refs() Closure {
	refs := Closure{Node: c.node}
	for _, p := range c.pods {
		refs.Pods = append(refs.Pods, PodRef{Namespace: p.pod.Namespace, Name: p.pod.Name, UID: p.pod.UID})
	}
	for _, m := range c.volumes {
		ref := VolumeRef{PV: m.pv.Name, Handle: m.handle}
		if m.attachment != nil {
			ref.Attachment, ref.AttachmentUID = m.attachment.Name, m.attachment.UID
		}
		for _, p := range m.users {
			ref.PodUIDs = append(ref.PodUIDs, p.pod.UID)
		}
		refs.Volumes = append(refs.Volumes, ref)
	}
	return refs
}

func handleOf(pv *v1.PersistentVolume, driver string) (volume.Handle, bool) {
	source := kube.CSISource(pv)
	if source == nil || source.Driver != driver {
		return "", false
	}
	return volume.Handle(source.VolumeHandle), true
}

// ready reports whether the node exists and responds.
func (d *decider) ready(name string) bool {
	node := d.s.Nodes[name]
	return node != nil && kube.NodeReady(node) && !d.down[name]
}
