package plan

import (
	"cmp"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// podView is a pod, the claims it uses, and what is decided about it.
type podView struct {
	pod  *v1.Pod
	uses []use
	// owner is the pod of this node that owns this one, and owned are the pods that this one owns. They are set only
	// while these pods must be fenced together.
	owner *podView
	owned []*podView

	// facts are the input of move.Choose for this pod.
	facts move.Pod

	// way says whether the pod is evicted, is fenced or stays. If it stays, objection says why.
	way       move.Way
	objection move.Finding
	// unknownFilesystem is true if a volume without attachments is not known to be a network share. The node monitor
	// may still find that it is one, which would let the pod move.
	unknownFilesystem bool
	// placed is true once the plan has looked for another node for the pod.
	placed bool
	// needsNewNode is true if no node can run the pod, and it leaves anyway so that an autoscaler adds one.
	needsNewNode bool
	// heldNode is the only node that could run the pod, if that node has a hold which may be released early.
	heldNode string
}

// use is a pod's volume that refers to a claim.
type use struct {
	move.Claim
	claim types.NamespacedName
	// handle identifies the volume. It is set only for a volume of a watched driver.
	handle volume.Handle
}

func (u use) on(node string) volume.Key { return volume.Key{Handle: u.handle, Node: node} }

func (p *podView) leaves() bool { return p.way != move.Stay }
func (p *podView) stays() bool  { return p.way == move.Stay }

func (p *podView) stay(why move.Finding) {
	p.way = move.Stay
	p.objection = why
}

// ownUses are the uses of the driver's volumes.
func (p *podView) ownUses() []use {
	return slices.DeleteFunc(slices.Clone(p.uses), func(u use) bool { return !u.Ours })
}

func comparePods(a, b *podView) int {
	return cmp.Or(cmp.Compare(a.pod.Namespace, b.pod.Namespace), cmp.Compare(a.pod.Name, b.pod.Name))
}

func checkScope(c *clusterView, p *podView) move.Finding {
	return c.reader().CheckScope(p.pod, p.owningPod())
}

func (p *podView) owningPod() *v1.Pod {
	if !p.isOwned() {
		return nil
	}
	return p.owner.pod
}
