package app

import (
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/election/coverage"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
)

// clusterLease is the only lease of ha-sidecar cluster.
const clusterLease = coverage.ClusterLease

// driverFlags belong to controllers of ha-sidecar cluster, but mean nothing without a driver's socket.
var driverFlags = []string{"health-confirmations", "list-volumes-interval", "monitor-interval", "legacy-abnormal", "leader-election"}

// ClusterOptions configure ha-sidecar cluster.
type ClusterOptions struct {
	// Enabled runs the controllers that need no driver, for all drivers at once.
	Enabled bool
	Drivers []string
	// PowerConfig is the configuration file of the power fence. If it is empty, there is no power fence.
	PowerConfig string
	// ClassFences has CLASS=KIND for StorageClasses that cannot be annotated.
	ClassFences []string
}

func newClusterCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cluster",
		Short: "Move pods off failed nodes and volumes, for all CSI drivers of a cluster",
		Long: "cluster runs once for a cluster, and needs no driver's socket: the drivers keep their own sidecars.\n" +
			"It evicts pods from a node that has lost a volume, and removes those of a machine that is off.\n" +
			"With --power-config it switches a failed machine off itself.",
	}

	opts := NewOptions()
	opts.Cluster.Enabled = true
	runControllers(cmd, opts)
	return cmd
}

func (o *Options) addClusterFlags(fs *pflag.FlagSet) {
	fs.StringVar(&o.Failover.Mode, "failover-mode", o.Failover.Mode, "off, observe (only report) or enforce (move pods)")
	fs.StringSliceVar(&o.Cluster.Drivers, "drivers", o.Cluster.Drivers, "names of the CSI drivers whose pods are moved, and kubernetes.io/nfs for nfs: volumes; empty: all")
	fs.StringSliceVar(&o.Cluster.ClassFences, "class-fences", o.Cluster.ClassFences, "CLASS=detach|network|none,... in place of the annotation ha-sidecar.io/fence")
	fs.StringVar(&o.HTTPEndpoint, "http-endpoint", o.HTTPEndpoint, "address for probes, metrics and debug pages, such as :8080")
}

// driverNames returns --drivers without blanks, or nil for all drivers.
func (c ClusterOptions) driverNames() []string {
	names := strings.Fields(strings.Join(c.Drivers, " "))
	if slices.Equal(names, []string{"*"}) {
		return nil
	}
	return names
}

func (o *Options) validateCluster(errs *flagErrors) {
	_, err := classfence.ParseFlag(o.Cluster.ClassFences)
	errs.addIf(err != nil, "--class-fences: %w", err)
	for _, name := range o.Cluster.driverNames() {
		isValid := strings.EqualFold(name, kube.NFSDriver) || len(validation.IsDNS1123Subdomain(strings.ToLower(name))) == 0
		errs.addIf(!isValid, "--drivers: %q is not the name of a driver; take the names from kubectl get csidrivers, write %s for nfs: volumes, or omit the flag for all", name, kube.NFSDriver)
	}
}

// clusterReference returns the object that gets the general events of ha-sidecar cluster, which is its Lease. Beside a
// driver, those events go to the CSIDriver.
func (d deps) clusterReference() *v1.ObjectReference {
	return &v1.ObjectReference{APIVersion: coordinationv1.SchemeGroupVersion.String(), Kind: "Lease", Namespace: d.namespace, Name: clusterLease}
}

func buildCoverage(_ context.Context, d deps, _ *controllers) ([]task, error) {
	if d.opts.failoverIsOff() {
		return nil, nil // the chart then grants no access to CSIDrivers
	}

	controller := coverage.New(coverage.Config{
		Leases: d.others, CSIDrivers: d.shared.Storage().V1().CSIDrivers(), Drivers: d.drivers,
		Named: d.opts.Cluster.driverNames(), Mode: d.opts.Failover.Mode, OwnLease: d.clusterReference(), Recorder: d.recorder,
	})
	return []task{{name: controllerCoverage, run: controller.Run}}, nil
}

// afterLeaseCheck makes a task of ha-sidecar cluster wait until the leader has checked which Leases of other namespaces
// it can trust. A former standby acts at once, and would otherwise take a tenant's Lease for that of a csi-attacher.
func (d deps) afterLeaseCheck(run func(context.Context) error) func(context.Context) error {
	if d.others == nil {
		return run
	}

	return func(ctx context.Context) error {
		d.others.AwaitFirstCheck(ctx)
		return run(ctx)
	}
}
