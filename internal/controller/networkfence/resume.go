package networkfence

import (
	"context"
	"fmt"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// resume completes a fence that was stored before its Node was deleted.
func (f *Fencer) resume(ctx context.Context, va *storagev1.VolumeAttachment, source *v1.CSIPersistentVolumeSource) error {
	_, stored, err := f.store.get(ctx)
	if err != nil {
		return err
	}

	fences := stored.begunFor(va, source)
	if len(fences) == 0 {
		return fmt.Errorf("node %s was deleted, so its addresses are not known and the storage cannot refuse them", va.Spec.NodeName)
	}

	if err := f.awaitHoldOff(ctx); err != nil {
		return err
	}
	for _, fence := range fences {
		_, err, _ := f.calls.Do(callKey(va.Spec.NodeName, fence), func() (any, error) { return nil, f.blockAgain(ctx, va.Spec.NodeName, fence) })
		if err != nil {
			return err
		}
	}

	f.acknowledged.Store(va.Name, va.UID)
	return nil
}

// callKey is the same for the volumes that one call fences.
func callKey(node string, fence volume.NetworkFence) string {
	return fmt.Sprint(node, fence.CIDRs, fence.Driver, fence.Parameters, fence.Secret)
}

func (f *Fencer) blockAgain(ctx context.Context, node string, fence volume.NetworkFence) error {
	secrets, err := f.secrets(ctx, fence)
	if err != nil {
		return err
	}

	// A new Node may have got the deleted one's address.
	if err := f.mustSpareLiveNodes(ctx, node, fence.CIDRs); err != nil {
		return err
	}

	return f.block(ctx, fence, secrets)
}

// begunFor returns the fences of a volume's storage cluster, for the boot that the attachment's record names. An
// earlier machine of that name may have had other addresses.
func (s storedFences) begunFor(va *storagev1.VolumeAttachment, source *v1.CSIPersistentVolumeSource) (fences []volume.NetworkFence) {
	record, _, _ := volume.FenceRecordOf(va) // an unreadable one names no boot

	for _, uid := range s.uids() {
		stored := s[uid]
		sameBoot := record.BootID != "" && stored.BootID == record.BootID
		if !sameBoot || stored.Node != va.Spec.NodeName || stored.Clean {
			continue
		}
		for _, fence := range stored.Fences {
			sameDriver := fence.Driver == "" || fence.Driver == source.Driver
			if sameDriver && fence.Parameters[volume.ClusterParameter] == source.VolumeAttributes[volume.ClusterParameter] {
				fences = append(fences, fence)
			}
		}
	}
	return fences
}
