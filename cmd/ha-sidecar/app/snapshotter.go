package app

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/container-storage-interface/spec/lib/go/csi"
	groupv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumegroupsnapshot/v1"
	snapshotv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	"github.com/spf13/pflag"
	v1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/controller/snapshotter"
	"github.com/ha-sidecar/ha-sidecar/internal/csi/feature"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// SnapshotterOptions configure the snapshotter. Names and defaults are external-snapshotter's.
type SnapshotterOptions struct {
	Timeout            time.Duration
	WorkerThreads      int
	RetryIntervalStart time.Duration
	RetryIntervalMax   time.Duration

	NamePrefix, GroupNamePrefix         string
	NameUUIDLength, GroupNameUUIDLength int

	// ExtraCreateMetadata overrides the provisioner's, unless it is nil.
	ExtraCreateMetadata *bool
}

func (o *Options) addSnapshotterFlags(fs *pflag.FlagSet) {
	s := &o.Snapshotter
	fs.StringVar(&s.NamePrefix, "snapshot-name-prefix", s.NamePrefix, "prefix of the names of new snapshots")
	fs.IntVar(&s.NameUUIDLength, "snapshot-name-uuid-length", s.NameUUIDLength, "digits of the UID in those names: 8 to 32, or -1 for all")
	fs.StringVar(&s.GroupNamePrefix, "groupsnapshot-name-prefix", s.GroupNamePrefix, "prefix of the names of new group snapshots")
	fs.IntVar(&s.GroupNameUUIDLength, "groupsnapshot-name-uuid-length", s.GroupNameUUIDLength, "digits of the UID in those names: 8 to 32, or -1 for all")
	fs.BoolFunc("snapshotter-extra-create-metadata", "overrides --extra-create-metadata for snapshots, also with =false", func(value string) error {
		on, err := strconv.ParseBool(value)
		s.ExtraCreateMetadata = &on
		return err
	})
	addOverrideFlags(fs, controllerSnapshotter, &s.WorkerThreads, &s.Timeout, &s.RetryIntervalStart, &s.RetryIntervalMax)
	fs.Lookup(controllerSnapshotter + "-timeout").Usage += fmt.Sprintf("; %v if neither is set", defaultSnapshotTimeout)
}

func (s *SnapshotterOptions) calls() callOptions {
	return callOptions{s.Timeout, s.WorkerThreads, s.RetryIntervalStart, s.RetryIntervalMax}
}

// maxSnapshotPrefix leaves room for a dash and a UID in the 128 bytes of a name in CSI.
const maxSnapshotPrefix = 128 - 37

func (o *Options) validateSnapshotter(errs *flagErrors) {
	s := o.Snapshotter
	o.validateOverrides(errs, controllerSnapshotter, s.calls())
	check := func(kind, prefix string, n int) {
		errs.addIf(prefix == "" || len(prefix) > maxSnapshotPrefix || strings.ContainsFunc(prefix, unicode.IsSpace),
			"--%s-name-prefix=%q: use 1 to %d characters without whitespace", kind, prefix, maxSnapshotPrefix)
		errs.addIf(!isUUIDLength(n), "--%s-name-uuid-length=%d: use 8 to 32, or -1 for the whole UID: with fewer digits two snapshots could get the same name", kind, n)
	}
	check("snapshot", s.NamePrefix, s.NameUUIDLength)
	check("groupsnapshot", s.GroupNamePrefix, s.GroupNameUUIDLength)
}

// defaultSnapshotTimeout is external-snapshotter's default.
const defaultSnapshotTimeout = time.Minute

func (o *Options) snapshotterCalls() callOptions {
	common := o.calls()
	if !o.given("timeout") {
		common.Timeout = defaultSnapshotTimeout
	}
	return o.Snapshotter.calls().inherit(common)
}

func buildSnapshotter(_ context.Context, d deps, c *controllers) (_ []task, err error) {
	o := d.opts.Snapshotter
	calls := d.opts.snapshotterCalls()
	cfg := snapshotter.Config{
		DriverName: d.driver.Name(), Driver: d.driver, Client: d.clients.Work, Dynamic: d.clients.Dynamic, Recorder: d.recorder, Order: d.order,
		SnapshotName: uidNamer(o.NamePrefix, o.NameUUIDLength), GroupSnapshotName: uidNamer(o.GroupNamePrefix, o.GroupNameUUIDLength),
		Workers: calls.WorkerThreads, Timeout: calls.Timeout, RetryIntervalStart: calls.RetryIntervalStart, RetryIntervalMax: calls.RetryIntervalMax,
		ExtraCreateMetadata: ptr.Deref(o.ExtraCreateMetadata, d.opts.Provisioner.ExtraCreateMetadata), Obstacle: c.snapshotObstacle,
		Capabilities: func() snapshotter.Capabilities {
			caps := d.driver.Capabilities()
			return snapshotter.Capabilities{Get: caps.Has(csi.ControllerServiceCapability_RPC_GET_SNAPSHOT), List: caps.Has(csi.ControllerServiceCapability_RPC_LIST_SNAPSHOTS)}
		},
	}

	if d.node != nil {
		cfg.Node = d.node.name
	}
	if p := c.provisioner; p != nil {
		cfg.Restores = p.csi.Restores
		cfg.Changed, err = p.capacityRefresher(d)
		if err != nil {
			return nil, err
		}
	}
	cfg.Panics, err = d.countPanics(controllerSnapshotter)
	if err != nil {
		return nil, err
	}

	s, err := snapshotter.New(cfg)
	if err != nil {
		return nil, err
	}

	run := func(ctx context.Context, stop <-chan struct{}, _ string) error { return s.Run(ctx, stop) }
	return d.featureTask(c, controllerSnapshotter,
		feature.Feature{Name: "snapshots", Check: d.checkSnapshots, Run: run},
		feature.Feature{Name: "group-snapshots", Check: d.checkGroupSnapshots, Run: s.RunGroups})
}

// snapshotObstacle returns an error if the volume is unreadable, because its snapshot could displace a good backup. A
// volume that is degraded or being fenced is no obstacle: this may be the last chance to save its data.
func (c *controllers) snapshotObstacle(h volume.Handle) error {
	if c.monitor == nil {
		return nil
	}

	for _, v := range c.monitor.Verdicts() {
		confirmedForAllNodes := v.Key == (volume.Key{Handle: h}) && v.Confirmed
		unreadable := v.State == volume.StateInaccessible || v.State == volume.StateDataLoss
		if confirmedForAllNodes && unreadable {
			return fmt.Errorf("the driver reports volume %s as %s; the snapshot is created once it has recovered", h, v.State)
		}
	}
	return nil
}

// capacityRefresher returns refreshCapacity for the ID of a volume, or nil if no capacity is published.
func (p *provisioning) capacityRefresher(d deps) (func(volume.Handle), error) {
	if p.capacity == nil {
		return nil, nil
	}

	byHandle, err := kube.NewCompactIndex(d.shared.Core().V1().PersistentVolumes().Informer(), "snapshot-source", func(pv *v1.PersistentVolume) []string {
		return []string{string(d.drivers.HandleOf(pv.Spec.CSI))}
	})
	return func(h volume.Handle) {
		for _, pv := range byHandle(string(h)) {
			p.refreshCapacity(pv)
		}
	}, err
}

func (d deps) checkSnapshots(ctx context.Context) (feature.Availability, error) {
	if !d.driver.Capabilities().Has(csi.ControllerServiceCapability_RPC_CREATE_DELETE_SNAPSHOT) {
		return feature.Availability{Lacks: "the driver does not have CREATE_DELETE_SNAPSHOT"}, nil
	}
	return d.served(ctx, snapshotv1.GroupName, []string{"v1"}, "volumesnapshotcontents", "volumesnapshotclasses")
}

func (d deps) checkGroupSnapshots(ctx context.Context) (feature.Availability, error) {
	switch {
	case !d.opts.Upstream.gate(gateGroupSnapshot):
		return feature.Availability{Lacks: "the feature gate " + gateGroupSnapshot + " is false"}, nil
	case !d.driver.Capabilities().GroupSnapshots():
		return feature.Availability{Lacks: "the driver does not have CREATE_DELETE_GET_VOLUME_GROUP_SNAPSHOT"}, nil
	}
	return d.served(ctx, groupv1.GroupName, []string{"v1", "v1beta2"}, "volumegroupsnapshotcontents", "volumegroupsnapshotclasses")
}
