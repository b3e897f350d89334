package snapshotter

import (
	"context"
	"errors"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"

	"github.com/ha-sidecar/ha-sidecar/internal/csi/order"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Driver is the part of a CSI driver that the controller calls. Errors are classified by volume.OutcomeOf and by
// their gRPC code.
type Driver interface {
	CreateSnapshot(ctx context.Context, req *csi.CreateSnapshotRequest) (*csi.CreateSnapshotResponse, error)
	DeleteSnapshot(ctx context.Context, req *csi.DeleteSnapshotRequest) (*csi.DeleteSnapshotResponse, error)
	GetSnapshot(ctx context.Context, req *csi.GetSnapshotRequest) (*csi.GetSnapshotResponse, error)
	ListSnapshots(ctx context.Context, req *csi.ListSnapshotsRequest) (*csi.ListSnapshotsResponse, error)
	CreateGroupSnapshot(ctx context.Context, req *csi.CreateVolumeGroupSnapshotRequest) (*csi.CreateVolumeGroupSnapshotResponse, error)
	DeleteGroupSnapshot(ctx context.Context, req *csi.DeleteVolumeGroupSnapshotRequest) (*csi.DeleteVolumeGroupSnapshotResponse, error)
	GetGroupSnapshot(ctx context.Context, req *csi.GetVolumeGroupSnapshotRequest) (*csi.GetVolumeGroupSnapshotResponse, error)
}

// Capabilities are the calls by which the driver reports on a pre-provisioned snapshot. List is preferred.
type Capabilities struct{ Get, List bool }

// Config configures a Controller.
type Config struct {
	DriverName string
	Driver     Driver
	// Capabilities is called before each poll, because a driver restart may change them.
	Capabilities func() Capabilities
	// Client reads secrets, and Dynamic everything else.
	Client   kubernetes.Interface
	Dynamic  dynamic.Interface
	Recorder record.EventRecorder
	// SnapshotName and GroupSnapshotName make the name for the driver of the UID of a VolumeSnapshot or VolumeGroupSnapshot.
	SnapshotName, GroupSnapshotName func(types.UID) string

	// Workers is the number of workers for each kind of content.
	Workers int
	// Timeout bounds each call, and each request to the API server.
	Timeout                              time.Duration
	RetryIntervalStart, RetryIntervalMax time.Duration

	// The remaining fields are optional.

	// ExtraCreateMetadata adds the names of the content and of its owner to the parameters.
	ExtraCreateMetadata bool
	// Node limits the controller to the contents that snapshot-controller has labelled for that node.
	Node string
	// Obstacle returns why no snapshot of a volume may begin now, or nil.
	Obstacle func(volume.Handle) error
	// Restores reports whether a volume is being created from a snapshot.
	Restores func(snapshotID string) bool
	// Changed is called when a snapshot of a volume was created or deleted. It must not block.
	Changed func(volume.Handle)
	// Order orders the calls with those of other controllers.
	Order *order.Table
	// Panics counts the reconciles that panic. Those are retried.
	Panics interface{ Inc() }
}

func (cfg Config) withDefaults() (Config, error) {
	if cfg.Obstacle == nil {
		cfg.Obstacle = func(volume.Handle) error { return nil }
	}
	if cfg.Restores == nil {
		cfg.Restores = func(string) bool { return false }
	}
	if cfg.Changed == nil {
		cfg.Changed = func(volume.Handle) {}
	}
	switch {
	case cfg.DriverName == "" || cfg.Driver == nil || cfg.Capabilities == nil || cfg.SnapshotName == nil || cfg.GroupSnapshotName == nil:
		return cfg, errors.New("snapshotter config: DriverName, Driver, Capabilities, SnapshotName and GroupSnapshotName must be set")
	case cfg.Client == nil || cfg.Dynamic == nil || cfg.Recorder == nil:
		return cfg, errors.New("snapshotter config: Client, Dynamic and Recorder must be set")
	case cfg.Workers <= 0 || cfg.Timeout <= 0 || cfg.RetryIntervalStart <= 0 || cfg.RetryIntervalMax < cfg.RetryIntervalStart:
		return cfg, errors.New("snapshotter config: Workers, Timeout and RetryIntervalStart must be positive, and RetryIntervalMax at least RetryIntervalStart")
	}
	return cfg, nil
}
