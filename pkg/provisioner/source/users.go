package source

import (
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/cache"
)

// userIndex finds the claims that still need a source, by the source.
const userIndex = "ha-sidecar.io/provisioner/source"

// waits reports whether a claim may still have a volume made. One that names its
// volume has it already, or wants one that is there.
func waits(claim *v1.PersistentVolumeClaim) bool {
	return claim.Spec.VolumeName == "" && claim.Status.Phase != v1.ClaimBound && claim.Status.Phase != v1.ClaimLost
}

// neededSources are the sources that a claim still needs.
func neededSources(claim *v1.PersistentVolumeClaim) []key {
	if !waits(claim) {
		return nil
	}
	return namedSources(claim)
}

// deletionBlocked reports whether our finalizer blocks the deletion of a claim.
func deletionBlocked(claim *v1.PersistentVolumeClaim) bool {
	return claim.DeletionTimestamp != nil && slices.Contains(claim.Finalizers, CloneFinalizer)
}

func indexers() cache.Indexers {
	return cache.Indexers{userIndex: func(obj any) ([]string, error) {
		claim, ok := obj.(*v1.PersistentVolumeClaim)
		if !ok {
			return nil, fmt.Errorf("indexing a %T, want a PersistentVolumeClaim", obj)
		}
		var index []string
		for _, k := range neededSources(claim) {
			index = append(index, k.String())
		}
		return index, nil
	}}
}

// handler looks again at what a change of a claim may have made removable: the
// sources that it no longer needs, and itself once it is being deleted.
func (p *Protection) handler() cache.ResourceEventHandler {
	claimKey := func(c *v1.PersistentVolumeClaim) key { return key{Claim, c.Namespace, c.Name} }
	return cache.ResourceEventHandlerFuncs{
		AddFunc: func(obj any) {
			if claim, ok := obj.(*v1.PersistentVolumeClaim); ok && deletionBlocked(claim) {
				p.enqueueFor(claim, claimKey(claim))
			}
		},
		UpdateFunc: func(was, is any) {
			before, ok1 := was.(*v1.PersistentVolumeClaim)
			after, ok2 := is.(*v1.PersistentVolumeClaim)
			if !ok1 || !ok2 {
				return
			}
			if deletionBlocked(after) {
				p.enqueueFor(after, claimKey(after))
			}
			still := neededSources(after)
			for _, k := range neededSources(before) {
				if !slices.Contains(still, k) {
					p.enqueueFor(after, k)
				}
			}
		},
		DeleteFunc: func(obj any) {
			if gone, ok := obj.(cache.DeletedFinalStateUnknown); ok {
				obj = gone.Obj
			}
			if claim, ok := obj.(*v1.PersistentVolumeClaim); ok {
				for _, k := range neededSources(claim) {
					p.enqueueFor(claim, k)
				}
			}
		},
	}
}

// pendingClaim names a claim that waits for a volume and needs the source; empty: none.
func (p *Protection) pendingClaim(k key) (string, error) {
	keys, err := p.claims.GetIndexer().IndexKeys(userIndex, k.String())
	if err != nil {
		return "", fmt.Errorf("looking for claims that need %s: %w", k, err)
	}
	if len(keys) == 0 {
		return "", nil
	}
	return slices.Min(keys), nil
}

// tellKept tells a claim that is being deleted for which other one it stays.
func (p *Protection) tellKept(k key, user string) {
	if p.cfg.Recorder == nil {
		return
	}
	obj, known, _ := p.claims.GetIndexer().GetByKey(k.namespace + "/" + k.name) // it fails for no name
	if claim, ok := obj.(*v1.PersistentVolumeClaim); known && ok && k.kind == Claim && user != "" {
		p.cfg.Recorder.Eventf(claim, v1.EventTypeNormal, ReasonSourceKept, "Deletion is blocked until claim %s, a clone of this claim, has its volume or is deleted", user)
	}
}
