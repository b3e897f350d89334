package csiprovisioner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	corelisters "k8s.io/client-go/listers/core/v1"
	storagelisters "k8s.io/client-go/listers/storage/v1"
	"k8s.io/client-go/tools/record"
	"k8s.io/component-base/metrics"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/csi/order"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/journal"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/source"
)

const (
	// DefaultTimeout bounds one call to the driver.
	DefaultTimeout = 15 * time.Second
	// DefaultGiveUpAfter is the default of Config.GiveUpAfter.
	DefaultGiveUpAfter = 30 * time.Minute
)

// Driver is the part of a CSI driver that is needed here. Its errors should work with
// volume.OutcomeOf and gRPC's status.FromError; an error without an outcome counts as uncertain.
type Driver interface {
	CreateVolume(ctx context.Context, req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error)
	DeleteVolume(ctx context.Context, req *csi.DeleteVolumeRequest) (*csi.DeleteVolumeResponse, error)
}

// Capabilities of the driver that shape a request.
type Capabilities struct {
	// CreateDelete is CREATE_DELETE_VOLUME. Without it nothing is provisioned.
	CreateDelete bool
	// Topology is VOLUME_ACCESSIBILITY_CONSTRAINTS, with the feature gate enabled.
	Topology bool
	// Modify is MODIFY_VOLUME.
	Modify bool
	// NoAttributes refuses claims that name a VolumeAttributesClass.
	NoAttributes bool
	// SingleNodeMultiWriter is SINGLE_NODE_MULTI_WRITER.
	SingleNodeMultiWriter bool
}

// Journal stores the record of each CreateVolume request, so that it survives a restart.
type Journal interface {
	Open(ctx context.Context) (map[string]string, error)
	Put(ctx context.Context, key, value string) error
	Remove(key string)
	// Page returns the ConfigMap that contains a record, or nil.
	Page(key string) *v1.ObjectReference
	// Unread returns the entries that Open could not read.
	Unread() []journal.Unread
}

// Topology computes the accessibility requirements of a volume.
type Topology interface {
	Requirements(claimName string, allowed []v1.TopologySelectorTerm, selectedNode string) (*csi.TopologyRequirement, error)
}

// Sources resolves the data sources of claims. If it also has ResolveOrResume, as *source.Resolver does, a
// clone that has begun is finished although its source is being deleted.
type Sources interface {
	Resolve(ctx context.Context, claim *v1.PersistentVolumeClaim, provisionerName string) (*source.Source, error)
}

// Protection keeps a data source from being deleted while it is copied. user is the UID of the new
// claim. Provisioning continues after a *source.Unprotected error.
type Protection interface {
	Protect(ctx context.Context, ref source.Ref, user types.UID) error
	Release(ref source.Ref, user types.UID)
}

// Config configures a Provisioner.
type Config struct {
	DriverName string
	Driver     Driver
	// Capabilities is called for each volume, because they can change when the driver restarts.
	Capabilities func() Capabilities
	Client       kubernetes.Interface
	// Classes provide the deletion secret if a PersistentVolume does not name it.
	Classes  storagelisters.StorageClassLister
	Journal  Journal
	Topology Topology
	Sources  Sources
	Protection
	// Volumes is not used.
	Volumes  corelisters.PersistentVolumeLister
	Recorder record.EventRecorder
	// Order, if set, makes clones and deletions wait for the calls of other controllers on the same
	// volume.
	Order *order.Table
	// Registry may be nil.
	Registry metrics.KubeRegistry
	// Clock defaults to the real clock.
	Clock clock.PassiveClock

	// Timeout limits each call to the driver. Zero means DefaultTimeout.
	Timeout time.Duration
	// HoldOff is how long after Begun a call of the previous leader can take effect, unless the
	// journal records a longer time. It may be zero.
	HoldOff time.Duration
	// GiveUpAfter limits the search for a deleted claim's volume while the driver does not answer.
	// The search ends after 48 times this duration, which is 24 hours by default. Zero means
	// DefaultGiveUpAfter.
	GiveUpAfter time.Duration
	// DefaultFSType applies if the class names no filesystem. It may be empty.
	DefaultFSType string
	// ExtraCreateMetadata adds the names of claim and PersistentVolume to the
	// parameters of every class. Without it, a class gets them only if one of
	// its parameters asks for them, as subDir: ${pvc.metadata.name} does.
	ExtraCreateMetadata bool
	// VolumeName is the controller's name for the volume of a claim, which HasCapacity adds to the
	// parameters. If nil, the name is "pvc-" and the claim's UID.
	VolumeName func(*v1.PersistentVolumeClaim) string
	// PublishReadOnly marks a volume read-only if its only access mode is ReadOnlyMany.
	PublishReadOnly bool
	// Identity is written into the attributes of each volume.
	Identity string
	// Share is provisioner.Sharer's Share. If nil, this process provisions all claims.
	Share func(ctx context.Context, claim *v1.PersistentVolumeClaim) (mine bool, again time.Duration, err error)
	// Owns is provisioner.Sharer's Owns. If nil, this process owns all claims.
	Owns func(claim *v1.PersistentVolumeClaim) bool
	// Mine reports whether this process deletes a volume. If nil, it deletes all.
	Mine func(pv *v1.PersistentVolume) bool
}

func (cfg Config) withDefaults() (Config, error) {
	cfg.Timeout = cmp.Or(cfg.Timeout, DefaultTimeout)
	cfg.GiveUpAfter = cmp.Or(cfg.GiveUpAfter, DefaultGiveUpAfter)
	if cfg.Clock == nil {
		cfg.Clock = clock.RealClock{}
	}
	if cfg.VolumeName == nil {
		cfg.VolumeName = func(claim *v1.PersistentVolumeClaim) string { return "pvc-" + string(claim.UID) }
	}
	if cfg.Share == nil {
		cfg.Share = func(context.Context, *v1.PersistentVolumeClaim) (bool, time.Duration, error) { return true, 0, nil }
	}
	if cfg.Owns == nil {
		cfg.Owns = func(*v1.PersistentVolumeClaim) bool { return true }
	}
	if cfg.Mine == nil {
		cfg.Mine = func(*v1.PersistentVolume) bool { return true }
	}

	return cfg, cfg.validate()
}

func (cfg Config) validate() error {
	var errs []error
	for what, missing := range map[string]bool{
		"DriverName": cfg.DriverName == "", "Driver": cfg.Driver == nil, "Capabilities": cfg.Capabilities == nil,
		"Client": cfg.Client == nil, "Classes": cfg.Classes == nil, "Journal": cfg.Journal == nil,
		"Topology": cfg.Topology == nil, "Sources": cfg.Sources == nil, "Protection": cfg.Protection == nil, "Recorder": cfg.Recorder == nil,
	} {
		if missing {
			errs = append(errs, fmt.Errorf("%s must be set", what))
		}
	}
	if cfg.Timeout < 0 || cfg.GiveUpAfter < 0 || cfg.HoldOff < 0 {
		errs = append(errs, fmt.Errorf("the timeout %v, GiveUpAfter %v and HoldOff %v must not be negative", cfg.Timeout, cfg.GiveUpAfter, cfg.HoldOff))
	}

	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("csiprovisioner config: %w", err)
	}
	return nil
}
