package failover

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// volumeChecks are made on each volume of a closure.
var volumeChecks = []func(*clusterView, *nodePlan, *member) move.Findings{checkClaim, checkAttachment, checkUsable, checkReach, checkAccepted}

func checkVolumes(s situation, m *plannedMove) (findings move.Findings) {
	for _, vol := range m.volumes {
		for _, check := range volumeChecks {
			findings = append(findings, check(s.clusterView, m.node, vol)...)
		}
	}
	return findings
}

// checkClaim refuses a PersistentVolume and a claim that do not refer to each other, because the pods that
// use the volume are then unknown.
func checkClaim(c *clusterView, n *nodePlan, vol *member) move.Findings {
	pv := vol.pv
	unused := len(vol.users) == 0
	switch {
	case unused && c.isUnattached(vol.key.Handle):
		return nil // without a fence, a PersistentVolume that merely has the same handle is not affected
	case pv.Spec.ClaimRef == nil:
		return because(CodeClaimMismatch, "PersistentVolume "+pv.Name+" is not bound to a claim")
	case unused && !slices.ContainsFunc(n.pods, func(p *podView) bool { return namesClaim(p.pod, pv.Spec.ClaimRef) }):
		return nil // the claim of a generic ephemeral volume goes with its pod
	}

	name := claimOf(pv)
	switch pvc := c.Claims[name]; {
	case pvc == nil:
		return because(CodeClaimMissing, fmt.Sprintf("the claim %s of PersistentVolume %s does not exist", name, pv.Name))
	case pvc.UID != pv.Spec.ClaimRef.UID:
		return because(CodeClaimMismatch, fmt.Sprintf("PersistentVolume %s is bound to an earlier claim of the name %s", pv.Name, name))
	case pvc.Spec.VolumeName != pv.Name:
		return because(CodeClaimMismatch, fmt.Sprintf("the claim %s names volume %q and not PersistentVolume %s, which names it", name, pvc.Spec.VolumeName, pv.Name))
	}
	return nil
}

func namesClaim(pod *v1.Pod, claim *v1.ObjectReference) bool {
	return pod.Namespace == claim.Namespace && slices.ContainsFunc(pod.Spec.Volumes, func(vol v1.Volume) bool {
		return vol.PersistentVolumeClaim != nil && vol.PersistentVolumeClaim.ClaimName == claim.Name
	})
}

// checkAttachment requires a VolumeAttachment, on which a fence can be recorded, and which is the only one
// that the volume can have on the node.
func checkAttachment(c *clusterView, n *nodePlan, vol *member) move.Findings {
	switch va, pvs := vol.attachment, c.pvByHandle[vol.key.Handle]; {
	case c.isUnattached(vol.key.Handle):
	case n.needsMachineOff(): // that needs no attachment, and ends a fence that does not answer
	case len(pvs) > 1:
		// A fence would be recorded on one attachment, and could cut off the pods of another.
		var names []string
		for _, pv := range pvs {
			names = append(names, pv.Name)
		}
		return because(CodeAmbiguousHandle, fmt.Sprintf("the PersistentVolumes %s share one handle, so their attachments cannot be distinguished", strings.Join(names, ", ")))
	case isKeptOff(c, vol):
	case va == nil:
		return because(CodeAttachmentMissing, fmt.Sprintf("PersistentVolume %s has no VolumeAttachment on node %s yet; Kubernetes creates one once no other node has the volume", vol.pv.Name, n.name))
	case volume.Fenced(va):
		return because(CodeInProgress, fmt.Sprintf("the fence of VolumeAttachment %s is under way", va.Name))
	}
	return nil
}

// isKeptOff reports whether all users of a volume wait for an attachment that the node's hold denies.
func isKeptOff(c *clusterView, vol *member) bool {
	if vol.attachment != nil || c.isUnattached(vol.key.Handle) {
		return false
	}
	mayHaveIt := func(p *podView) bool {
		return !c.holds[vol.key.Node].KeepsFromStarting(p.pod, c.drivers, vol.key.Handle)
	}
	return len(vol.users) > 0 && !slices.ContainsFunc(vol.users, mayHaveIt)
}

// checkUsable blocks the move of a volume that no node could use. The worse of the cluster-wide and
// the node's verdict counts.
func checkUsable(c *clusterView, _ *nodePlan, vol *member) (findings move.Findings) {
	for _, key := range []volume.Key{{Handle: vol.key.Handle}, vol.key} {
		switch v := c.verdicts[key]; {
		case v.State == volume.StateDataLoss:
			findings = findings.With(because(CodeVolumeUnusable, fmt.Sprintf("PersistentVolume %s has lost data%s, so moving its pod would not help", vol.pv.Name, detail(v))))
		case v.State != volume.StateInaccessible || !key.Everywhere():
		case v.Confirmed:
			findings = findings.With(because(CodeVolumeUnusable, fmt.Sprintf("PersistentVolume %s may be inaccessible from every node%s", vol.pv.Name, detail(v))))
		default:
			findings = findings.With(because(CodeMaybeEverywhere, fmt.Sprintf("PersistentVolume %s may be inaccessible from every node%s, which is not confirmed yet", vol.pv.Name, detail(v))))
		}
	}
	return findings
}

// checkReach requires that a fence which is needed can cut the node off from the volume. Fencing another storage
// cluster would protect nothing.
func checkReach(c *clusterView, n *nodePlan, vol *member) move.Findings {
	node := n.facts(vol.pv)
	fence := n.fenceOf(vol.pv)

	node.Unattached = c.isUnattached(vol.key.Handle)
	needed := node.CanFence() && !node.Off
	if !needed || fence.Reaches == nil {
		return nil
	}

	if n.state.Deleted() {
		return because(CodeNoFence, "Node "+n.name+" was deleted with its addresses, and counts as off only with --trust-node-deletion")
	}
	return explainRefusal(vol, fence.Reaches(n.object, kube.CSISource(vol.pv)))
}

// checkAccepted requires that a fence which is needed can be set on the volume's attachment.
func checkAccepted(_ *clusterView, n *nodePlan, vol *member) move.Findings {
	fence := n.fenceOf(vol.pv)
	va := vol.attachment
	switch {
	case va == nil, volume.Fenced(va), n.isOff():
		return nil
	case n.state.Responds() && !slices.ContainsFunc(vol.users, func(p *podView) bool { return p.way == move.BehindFence }):
		return nil
	}
	return explainRefusal(vol, fence.CheckAttachment(va, n.state.Responds()))
}

// explainRefusal makes a finding of a fence's error, which may be nil.
func explainRefusal(vol *member, err error) move.Findings {
	if err == nil {
		return nil
	}
	refusal, _ := errors.AsType[move.RefusalError](err) // zero for any other error
	return move.Findings{{Reason: cmp.Or(refusal.Reason, move.NoFence), Detail: "volume " + vol.pv.Name + " cannot be fenced: " + err.Error(), Remedy: refusal.Remedy, ByFence: true}}
}
