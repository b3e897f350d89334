package detachfence

import (
	"fmt"
	"maps"
	"slices"

	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

const (
	waitPending     = move.DetachPending
	waitUnconfirmed = move.DetachUnconfirmed

	maxQuote = 500
)

// Problems reports a policy that is not in force, and volumes that it keeps off a node without a hold.
func (f *Fencer) Problems() (problems []status.Problem) {
	stored, failure := f.state()
	if failure != nil && f.cfg.MayBegin() {
		problems = append(problems, status.Problem{
			Code: status.KeepOffNotInForce, Warning: true,
			Message: "nothing would keep volumes off a fenced node, so the detach fence is not used where LUNs can be reused: " + failure.Error(),
			Remedy:  remedyOfNoPolicy,
		})
	}

	for _, name := range slices.Sorted(maps.Keys(stored)) {
		e, ok := parseEntry(stored[name])
		node, err := f.nodes.Get(e.Node)
		if !ok || err != nil || e.isHeldBy(node) || e.hasEnded(node) {
			continue
		}

		problems = append(problems, status.Problem{
			Code:    status.VolumeKeptOff,
			Message: fmt.Sprintf("neither volume %s nor another of its driver can be attached to node %s, whose Node was deleted after a fence, and is not known to have rebooted", e.PV, e.Node),
			Remedy:  fmt.Sprintf("drain and reboot the node; if this lasts, remove the key %s from ConfigMap %s/%s", name, f.cfg.Namespace, ConfigMap),
		})
	}

	return problems
}

// Waits returns the detaches that the attacher has not acknowledged.
func (f *Fencer) Waits() (waits []status.Wait) {
	for _, va := range f.pinned() {
		if wait, pending := WaitOf(va); pending {
			waits = append(waits, wait)
		}
	}
	return waits
}

// WaitOf describes the detach of a VolumeAttachment, if that was requested and is not acknowledged.
func WaitOf(va *storagev1.VolumeAttachment) (_ status.Wait, pending bool) {
	if va.DeletionTimestamp == nil || Acknowledged(va) {
		return status.Wait{}, false
	}

	reason, message := describeWait(va)
	return status.Wait{
		Node: va.Spec.NodeName, Reason: string(reason), Message: message, LastError: detachError(va),
		Since: va.DeletionTimestamp.Time, Deadline: va.DeletionTimestamp.Add(reason.Deadline().After),
	}, true
}

func describeWait(va *storagev1.VolumeAttachment) (move.Reason, string) {
	if isUnconfirmed(va) {
		return waitUnconfirmed, "VolumeAttachment " + va.Name + " has lost the attacher's finalizer, but is still marked as attached"
	}
	return waitPending, "the attacher of " + va.Spec.Attacher + " has not detached VolumeAttachment " + va.Name
}

func explainWait(va *storagev1.VolumeAttachment) string {
	reason, message := describeWait(va)
	if last := detachError(va); last != "" {
		message += " (" + last + ")"
	}

	return move.Finding{Reason: reason, Detail: message}.Message(move.Subject{})
}

func detachError(va *storagev1.VolumeAttachment) string {
	if va.Status.DetachError == nil {
		return ""
	}
	return text.Truncate(va.Status.DetachError.Message, maxQuote)
}
