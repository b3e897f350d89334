package resizer

import (
	"context"
	"errors"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"

	"github.com/ha-sidecar/ha-sidecar/internal/csi/order"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Driver is the part of a CSI driver that the controller calls. Errors are classified by volume.OutcomeOf and by
// their gRPC code.
type Driver interface {
	ControllerExpand(ctx context.Context, req *csi.ControllerExpandVolumeRequest) (*csi.ControllerExpandVolumeResponse, error)
	ControllerModify(ctx context.Context, req *csi.ControllerModifyVolumeRequest) (*csi.ControllerModifyVolumeResponse, error)
}

// Capabilities are those of the driver that shape an expansion.
type Capabilities struct {
	SingleNodeMultiWriter bool
}

// Config configures a Controller.
type Config struct {
	DriverName string
	Driver     Driver
	// Capabilities is called before each expansion, because a driver restart may change them.
	Capabilities func() Capabilities
	Client       kubernetes.Interface
	// Dynamic watches VolumeAttributesClasses.
	Dynamic   dynamic.Interface
	Informers informers.SharedInformerFactory
	Recorder  record.EventRecorder

	// Workers is the number of expansions at a time, and that of modifications.
	Workers int
	// Timeout bounds each call, and each request to the API server.
	Timeout                              time.Duration
	RetryIntervalStart, RetryIntervalMax time.Duration

	// The remaining fields are optional.

	// IgnoreUse makes an expansion call the driver even if that has refused the volume as in use.
	IgnoreUse bool
	// ExtraModifyMetadata adds the names of claim and PersistentVolume to the parameters of a class.
	ExtraModifyMetadata bool
	// Published reports whether a node may have the volume. Without it, pods are watched to find volumes in use.
	Published func(volume.Handle) bool
	// Moving reports whether a failover is moving the volume.
	Moving func(volume.Handle) bool
	// Expanded is called when a volume has grown. It must not block.
	Expanded func(*v1.PersistentVolume)
	// Order orders the calls with those of other controllers, and wakes an offline expansion.
	Order *order.Table
	// Panics counts the reconciles that panic. Those are retried.
	Panics interface{ Inc() }
}

func (cfg Config) withDefaults() (Config, error) {
	if cfg.Moving == nil {
		cfg.Moving = func(volume.Handle) bool { return false }
	}
	if cfg.Expanded == nil {
		cfg.Expanded = func(*v1.PersistentVolume) {}
	}
	switch {
	case cfg.DriverName == "" || cfg.Driver == nil || cfg.Capabilities == nil:
		return cfg, errors.New("resizer config: DriverName, Driver and Capabilities must be set")
	case cfg.Client == nil || cfg.Dynamic == nil || cfg.Informers == nil || cfg.Recorder == nil:
		return cfg, errors.New("resizer config: Client, Dynamic, Informers and Recorder must be set")
	case cfg.Workers <= 0 || cfg.Timeout <= 0 || cfg.RetryIntervalStart <= 0 || cfg.RetryIntervalMax < cfg.RetryIntervalStart:
		return cfg, errors.New("resizer config: Workers, Timeout and RetryIntervalStart must be positive, and RetryIntervalMax at least RetryIntervalStart")
	}
	return cfg, nil
}
