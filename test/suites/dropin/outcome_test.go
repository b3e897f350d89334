//go:build integration

package dropin

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
)

// outcome is what a user sees of one sequence on one side, in the cluster and on the storage.
type outcome struct {
	volumes     [roles]volumeState
	attachments [nodes]attachmentState
	// copyExists is about the second PersistentVolume, and olderDeleted about the data from before the sequence.
	copyExists, olderDeleted bool
}

type volumeState struct {
	// Of the claim. Scheduled means that it has a selected node.
	Claimed, Terminating, Bound, Scheduled bool
	// Of the PersistentVolume.
	HasPV, Retain bool
	Size          int64
	Zone          string
	// Of the storage. Both hold if the volume was deleted and made again.
	Stored, Deleted bool
	// Offered has the preferred zones of the request that made the volume.
	Offered string
}

type attachmentState struct {
	// Of the VolumeAttachment.
	Exists, Deleting, Attached bool
	// Of the storage: the node's first machine has the disk, or its next one.
	OnMachine, OnReplacement bool
}

// wanted reports whether a pod on the node may use the volume.
func (a attachmentState) wanted() bool { return a.Exists && !a.Deleting }

// sourceAwaitsClone reports whether the original is being deleted while its clone is Pending.
func (o outcome) sourceAwaitsClone() bool {
	return o.volumes[original].Terminating && o.volumes[clone].Claimed && !o.volumes[clone].Bound
}

func (u *user) observe() (o outcome) {
	for r := range roles {
		o.volumes[r] = u.observeVolume(r)
	}
	for n := range nodes {
		if va := u.AttachmentNamed(u.attachmentName(n)); va != nil {
			o.attachments[n] = attachmentState{Exists: true, Deleting: va.DeletionTimestamp != nil, Attached: va.Status.Attached}
		}
	}
	o.copyExists = u.PV(u.copyName()) != nil
	u.side.driver.locked(func() {
		o.olderDeleted = u.storage.older != nil && u.storage.older.deleted
		for r := range roles {
			o.volumes[r].Stored = u.disk(r) != nil && !u.disk(r).deleted
			o.volumes[r].Deleted = slices.ContainsFunc(u.storage.replies[u.pvName(r)], func(d *disk) bool { return d.deleted })
			if d := u.disk(r); d != nil {
				o.volumes[r].Offered = d.offered
			}
		}
		if d := u.disk(original); d != nil {
			for n := range nodes {
				o.attachments[n].OnMachine, o.attachments[n].OnReplacement = slices.Contains(d.nodeIDs, n.id()), slices.Contains(d.nodeIDs, n.newID())
			}
		}
	})
	return o
}

func (u *user) observeVolume(r role) (v volumeState) {
	if claim := u.Claim(u.side.namespace, u.claimName(r)); claim != nil && claim.UID == u.uids[r] {
		v = volumeState{Claimed: true, Terminating: claim.DeletionTimestamp != nil, Bound: claim.Status.Phase == v1.ClaimBound, Scheduled: claim.Annotations[selectedNode] != ""}
	}
	if pv := u.PV(u.pvName(r)); pv != nil {
		v.HasPV, v.Retain, v.Size = true, pv.Spec.PersistentVolumeReclaimPolicy == v1.PersistentVolumeReclaimRetain, pv.Spec.Capacity.Storage().Value()
		v.Zone = pv.Spec.NodeAffinity.Required.NodeSelectorTerms[0].MatchExpressions[0].Values[0]
	}
	return v
}

// detachedFrom returns the IDs of the nodes that have lost the disk to a call since forgetDetaches. A repair can hide
// that from an outcome.
func (u *user) detachedFrom() (nodeIDs []string) {
	u.side.driver.locked(func() {
		if d := u.disk(original); d != nil {
			nodeIDs = slices.Clone(d.detachedFrom)
		}
	})
	return nodeIDs
}

func (u *user) forgetDetaches() {
	u.side.driver.locked(func() {
		if d := u.disk(original); d != nil {
			d.detachedFrom = nil
		}
	})
}

var zeroValue = regexp.MustCompile(`\w+:(?:false|0|)(?: |(\})|$)`)

// String leaves out all zero values.
func (o outcome) String() string {
	text := fmt.Sprintf("volumes %+v attachments %+v copy:%t olderDeleted:%t", o.volumes, o.attachments, o.copyExists, o.olderDeleted)
	return strings.ReplaceAll(zeroValue.ReplaceAllString(text, "$1"), ":true", "")
}
