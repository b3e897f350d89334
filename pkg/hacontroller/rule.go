package hacontroller

import (
	"cmp"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// findVeto returns why an operation must not begin, and the pod that is the cause, if any. It applies the rule
// to live objects, because the Targeter decided from caches.
func (hac *HAController) findVeto(op *operation, l *live) (*v1.Pod, move.Finding) {
	for _, pod := range op.pods {
		switch {
		case !hac.selector.selects(pod):
			return pod, notSelected
		case !hac.usesAny(l, pod, op.pvs...):
			return pod, notUsingVolume
		}
		if reason := hac.checkScope(pod); reason != "" {
			return pod, move.Finding{Reason: reason}
		}
	}

	// A pod that the plan does not know has passed none of its checks, such as the opt-out.
	for _, pod := range op.unplanned {
		if !l.responds() || pod.DeletionTimestamp == nil { // else its kubelet is stopping it
			return pod, move.Finding{Reason: ReasonClosureChanged}
		}
	}

	return nil, move.Finding{Reason: hac.applyRule(op, l, ifPodsStop)}
}

// checkScope returns why the strict scope must not touch pod, or "".
func (hac *HAController) checkScope(pod *v1.Pod) Reason {
	if !hac.strict {
		return ""
	}
	return cmp.Or(move.CheckOwnScope(pod), move.CheckOwner(pod)).Reason
}

// Values of the argument stuck of applyRule.
const ifPodsDoNotStop, ifPodsStop = true, false

// applyRule returns why the operation's pods cannot leave in the node's current state, or "". stuck asks
// whether they could if they did not stop.
func (hac *HAController) applyRule(op *operation, l *live, stuck bool) Reason {
	pods := move.Pod{Stuck: stuck}

	// The Targeter also sees the pods outside this move, such as one that has opted out and that the fence would cut off.
	// Nothing below checks those, so its objection stands.
	for _, t := range op.targets {
		pods.Unfenced = cmp.Or(pods.Unfenced, t.NoFence)
	}

	// A fence leaves the pod running, so it and its successor would both write any volume that the fence does not cover.
	for _, pod := range op.pods {
		pods.Unfenced = cmp.Or(pods.Unfenced, hac.unfenced(pod, op, l))
	}

	_, objection := move.Choose(hac.describeNode(op, l), pods)
	lacksFence := objection.Reason == move.NoFence || objection.Reason == move.AttachNotRequired
	if lacksFence && awaitsFenceTaint(op, l) {
		return ReasonTaintRemoved
	}
	return objection.Reason
}

// awaitsFenceTaint reports whether the power fence has yet to restore the taint under which a move began. It may switch
// the machine off once more for that.
func awaitsFenceTaint(op *operation, l *live) bool {
	if l.node == nil || l.responds() {
		return false
	}
	repeatsOff := op.record != nil && hold.WasSwitchedOff(l.node)
	return repeatsOff || hold.HasLostFenceTaint(l.node)
}

// describeNode returns what the rule needs to know about the node.
func (hac *HAController) describeNode(op *operation, l *live) move.Node {
	node := move.Node{
		Responds:    l.responds(),
		Off:         hac.whyOff(op, l) != "",
		Unattached:  !op.hasAttachments(),
		Fence:       hac.scopeForRule(op),
		LostStorage: !slices.ContainsFunc(op.targets, func(t volume.Target) bool { return !t.LostStorage }),
	}

	// The hold denies these volumes an attachment to the node, so their pods have never mounted them.
	if !slices.ContainsFunc(op.targets, func(t volume.Target) bool { return !hac.isKeptOff(t, l) }) {
		node.Unattached = false
		node.Fence = volume.ScopeVolume
	}
	return node
}

// isKeptOff reports whether the pods of a target still wait for an attachment that the hold denies.
func (hac *HAController) isKeptOff(t volume.Target, l *live) bool {
	if !t.KeptOff {
		return false
	}
	pv, _ := hac.caches.pvLister.Get(t.PV) // nil if it is missing
	return !slices.ContainsFunc(t.PodUIDs, func(uid types.UID) bool {
		pod := l.pods[uid]
		return pod != nil && !l.hold.KeepsFromStarting(pod, hac.drivers, hac.drivers.HandleOf(kube.CSISource(pv)))
	})
}

// whyOff returns the evidence that the machine is off, and so cannot write, or "". Deleting the Node of a
// machine that responds is none.
func (hac *HAController) whyOff(op *operation, l *live) string {
	if l.node == nil && hac.isDestroyed != nil && hac.isDestroyed(op.node) {
		return nodestate.ReportedWith(nil, nodestate.Signs{Destroyed: true}).Off
	}

	// A user may delete the Node of a machine that runs, and its pods go on writing. So a deletion counts only with
	// --trust-node-deletion, and even then not if the node responded when it was last seen.
	trust := nodestate.Trust{Shutdown: hac.trustShutdown, Deletion: hac.trustDeletion && !op.progress.nodeResponded}
	state := nodestate.Of(l.node, nodestate.Signs{Failed: l.failed}, trust)

	// A halted VM may resume. Its platform takes its own disks from it before another node gets them, but it could write any
	// other volume again. The plan has checked this from caches, and here it is checked for the live pods.
	if state.MayBeHibernated && hac.hasOnlyPlatformDisks(op, l) {
		state = state.ForPlatformDisks()
	}
	return state.Off
}

// hasOnlyPlatformDisks reports whether an operation's volumes are all disks of the node's own platform, and its pods
// write nothing else.
func (hac *HAController) hasOnlyPlatformDisks(op *operation, l *live) bool {
	for _, name := range op.pvs {
		pv, _ := hac.caches.pvLister.Get(name) // nil if it is missing
		if !move.IsPlatformDisk(pv, l.node) {
			return false
		}
	}

	for _, owner := range op.pods {
		for _, pod := range l.withOwned(owner) {
			if !move.WritesOnlyPlatformDisks(pod, hac.claimsOf(pod, op, l), l.node) {
				return false
			}
		}
	}
	return true
}

// claimsOf resolves the claims of a pod. Only the operation's attached volumes would be behind its fence, and
// only those of this driver: a record of ha-sidecar cluster may name others.
func (hac *HAController) claimsOf(pod *v1.Pod, op *operation, l *live) (claims []move.Claim) {
	for name, claim := range kube.ClaimNames(pod) {
		pvName := hac.volumeOfClaim(pod.Namespace, claim)
		pv, _ := hac.caches.pvLister.Get(pvName) // nil if it is missing
		fenced := slices.ContainsFunc(op.targets, func(t volume.Target) bool {
			isCovered := t.VolumeAttachmentUID != "" || hac.isKeptOff(t, l)
			return t.PV == pvName && isCovered
		})
		ours := fenced && hac.drivers.HandleOf(kube.CSISource(pv)) != ""
		claims = append(claims, move.Claim{Volume: name, PV: pv, Ours: ours})
	}
	return claims
}

// hasSharedDisk reports whether Kubernetes would mount a disk filesystem of the operation on a second node.
func (hac *HAController) hasSharedDisk(op *operation) bool {
	return slices.ContainsFunc(op.pvs, func(name string) bool {
		pv, err := hac.caches.pvLister.Get(name)
		return err == nil && move.LooksLikeSharedDisk(pv)
	})
}
