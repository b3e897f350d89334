package app

import (
	"context"

	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/pkg/attach"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// unpublishFence is the user's declaration that ControllerUnpublishVolume revokes access.
var unpublishFence = &fenceKind{
	name: string(classfence.Detach), scope: volume.ScopeVolume,
	build: func(_ deps, c *controllers) (fence, error) { return fence{fencer: unpublisher{c.attacher}}, nil },
}

// unpublisher implements hacontroller.Fencer.
type unpublisher struct{ attacher *attach.Controller }

// Fence unpublishes through the attacher, which serializes the calls for a volume.
func (f unpublisher) Fence(ctx context.Context, va *storagev1.VolumeAttachment) error {
	return f.attacher.Fence(ctx, va)
}

// Unfence has nothing to lift: the next publish gives access again.
func (f unpublisher) Unfence(context.Context, string) error { return nil }
