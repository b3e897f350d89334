package outage

import (
	"sync"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/utils/ptr"
)

// attaches has the time at which each PersistentVolume was attached during an outage. No API object keeps that time.
type attaches struct {
	mu sync.Mutex
	at map[string]time.Time
}

// noteAttach records when a VolumeAttachment becomes attached. It records nothing while no pod is down.
func (t *Tracker) noteAttach(before, after *storagev1.VolumeAttachment) {
	wasAttached := before != nil && before.Status.Attached
	if after == nil || !after.Status.Attached || wasAttached || len(*t.last.Load()) == 0 {
		return
	}

	t.attaches.mu.Lock()
	defer t.attaches.mu.Unlock()
	t.attaches.at[ptr.Deref(after.Spec.Source.PersistentVolumeName, "")] = t.cfg.Clock.Now()
}

func (a *attaches) timeOf(pv string) time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.at[pv]
}

func (a *attaches) forgetBefore(limit time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()

	for pv, at := range a.at {
		if at.Before(limit) {
			delete(a.at, pv)
		}
	}
}

// attachmentOf returns the VolumeAttachment of a PersistentVolume on a node, or nil.
func (t *Tracker) attachmentOf(pv, node string) *storagev1.VolumeAttachment {
	if found := t.attachmentsAt(pv + "/" + node); len(found) > 0 {
		return found[0]
	}
	return nil
}

// indexAttachment has both names, since a full node has many attachments, and so has a share.
func indexAttachment(va *storagev1.VolumeAttachment) []string {
	return []string{ptr.Deref(va.Spec.Source.PersistentVolumeName, "") + "/" + va.Spec.NodeName}
}
