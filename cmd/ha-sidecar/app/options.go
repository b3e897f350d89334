package app

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"k8s.io/component-base/logs"
	logsapi "k8s.io/component-base/logs/api/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/capacity"
	"github.com/ha-sidecar/ha-sidecar/internal/controller/health"
	"github.com/ha-sidecar/ha-sidecar/internal/controller/nodedeployment"
	"github.com/ha-sidecar/ha-sidecar/internal/election/leader"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
)

// The upstream sidecars' defaults apply if only one of --kube-api-qps and --kube-api-burst is set.
const (
	defaultQPS   = 5
	defaultBurst = 10
)

// Options are the command line.
type Options struct {
	CSIAddress         string
	CSIAddonsAddress   string
	CSIMaxReceiveBytes int
	CSIConnectTimeout  time.Duration
	Kubeconfig         string
	KubeAPIQPS         float32
	KubeAPIBurst       int
	Controllers        []string

	Timeout            time.Duration
	WorkerThreads      int
	RetryIntervalStart time.Duration
	RetryIntervalMax   time.Duration

	Attacher       AttacherOptions
	Provisioner    ProvisionerOptions
	Resizer        ResizerOptions
	Snapshotter    SnapshotterOptions
	NodeDeployment NodeDeploymentOptions
	Capacity       CapacityOptions
	NodeController NodeControllerOptions
	Cluster        ClusterOptions

	Health       HealthOptions
	Failover     FailoverOptions
	NetworkFence NetworkFenceOptions
	Leader       LeaderOptions
	Upstream     UpstreamOptions

	HTTPEndpoint string
	MetricsPath  string
	Profiles     bool
	DrainTimeout time.Duration
	Logs         *logsapi.LoggingConfiguration

	// given reports whether a flag was on the command line.
	given func(flag string) bool
	// repeats has all values of the flags that several upstream sidecars share.
	repeats []*repeatedFlag
}

// callOptions govern calls to the driver. A controller can override each of
// them; 0 inherits the common value.
type callOptions struct {
	Timeout            time.Duration
	WorkerThreads      int
	RetryIntervalStart time.Duration
	RetryIntervalMax   time.Duration
}

func (c callOptions) inherit(common callOptions) callOptions {
	return callOptions{
		Timeout:            cmp.Or(c.Timeout, common.Timeout),
		WorkerThreads:      cmp.Or(c.WorkerThreads, common.WorkerThreads),
		RetryIntervalStart: cmp.Or(c.RetryIntervalStart, common.RetryIntervalStart),
		RetryIntervalMax:   cmp.Or(c.RetryIntervalMax, common.RetryIntervalMax),
	}
}

func (o *Options) calls() callOptions {
	return callOptions{o.Timeout, o.WorkerThreads, o.RetryIntervalStart, o.RetryIntervalMax}
}

func (a *AttacherOptions) calls() callOptions {
	return callOptions{a.Timeout, a.WorkerThreads, a.RetryIntervalStart, a.RetryIntervalMax}
}

func (p *ProvisionerOptions) calls() callOptions {
	return callOptions{p.Timeout, p.WorkerThreads, p.RetryIntervalStart, p.RetryIntervalMax}
}

func addOverrideFlags(fs *pflag.FlagSet, controller string, workers *int, timeout, retryStart, retryMax *time.Duration) {
	fs.DurationVar(timeout, controller+"-timeout", *timeout, "overrides --timeout")
	fs.IntVar(workers, controller+"-worker-threads", *workers, "overrides --worker-threads")
	fs.DurationVar(retryStart, controller+"-retry-interval-start", *retryStart, "overrides --retry-interval-start")
	fs.DurationVar(retryMax, controller+"-retry-interval-max", *retryMax, "overrides --retry-interval-max")
}

// NewOptions returns the defaults.
func NewOptions() *Options {
	policy := plan.DefaultPolicy()
	return &Options{
		CSIAddress: "/run/csi/socket", CSIMaxReceiveBytes: 16 << 20, CSIConnectTimeout: 2 * time.Minute, Controllers: []string{"*"},
		Timeout: 15 * time.Second, WorkerThreads: 10, RetryIntervalStart: time.Second, RetryIntervalMax: 5 * time.Minute,
		Attacher: AttacherOptions{ReconcileSync: time.Minute, Resync: 10 * time.Minute},
		Health: HealthOptions{
			Interval: 30 * time.Second, Confirmations: 3, ConfirmAfter: 10 * time.Second,
			SuspectFor: 10 * time.Minute, LegacyAbnormal: string(health.LegacyReport), LeaseGrace: nodestate.DefaultGrace,
		},
		Failover: FailoverOptions{
			Mode: string(policy.Mode), Fence: noFence.name, MaxFailingNodes: policy.MaxFailingNodes.String(), Policy: policy,
			EvictDeadline: time.Minute, EvictGraceMax: 30 * time.Second, NodeFailure: nodestate.ByReadyCondition, ReconnectTimeout: time.Minute, RequireProof: true,
		},
		Leader: LeaderOptions{
			Enabled: true, LeaseDuration: leader.DefaultLeaseDuration, RenewDeadline: leader.DefaultRenewDeadline, RetryPeriod: leader.DefaultRetryPeriod,
		},
		Provisioner: ProvisionerOptions{
			ImmediateTopology: true, PreventVolumeModeConversion: true, VolumeNamePrefix: "pvc", VolumeNameUUIDLength: -1,
			CloningProtectionThreads: 1, SnapshotOrphanSweepInterval: 5 * time.Minute,
		},
		Resizer:        ResizerOptions{HandleInUse: true},
		Snapshotter:    SnapshotterOptions{NamePrefix: "snapshot", GroupNamePrefix: "groupsnapshot", NameUUIDLength: -1, GroupNameUUIDLength: -1},
		Capacity:       CapacityOptions{Threads: capacity.DefaultThreads, PollInterval: capacity.DefaultPollInterval, OwnerLevel: 1},
		NodeDeployment: NodeDeploymentOptions{ImmediateBinding: true, BaseDelay: nodedeployment.DefaultBaseDelay, MaxDelay: nodedeployment.DefaultMaxDelay},
		NodeController: NodeControllerOptions{EvictionTimeout: 5 * time.Minute},
		MetricsPath:    "/metrics", DrainTimeout: 20 * time.Second,
		Logs:  logs.NewOptions(),
		given: func(string) bool { return false },
	}
}

// AddFlags registers every flag.
func (o *Options) AddFlags(fs *pflag.FlagSet) { o.addFlags(fs) }

// addFlags registers every flag, and returns the groups that --help shows. A flag's help is one
// short line; details go into hack/flags.sh.
func (o *Options) addFlags(fs *pflag.FlagSet) (groups []*pflag.FlagSet) {
	group := func(title string) *pflag.FlagSet {
		g := pflag.NewFlagSet(title, pflag.ContinueOnError)
		g.SortFlags = false
		groups = append(groups, g)
		return g
	}

	if o.Cluster.Enabled {
		o.addClusterFlags(group("Main"))
	} else {
		o.addMainFlags(group("Main"))
	}
	for _, row := range o.rows() {
		if row.addFlags != nil {
			row.addFlags(o, group(strings.ToUpper(row.name[:1])+row.name[1:]))
		}
	}
	if !o.Cluster.Enabled {
		o.addCapacityFlags(group("Storage capacity (provisioner)"))
		o.addNodeDeploymentFlags(group("Node deployment (provisioner)"))
		o.addNodeControllerFlags(group("Node controller (--controllers=nodecontroller)"))
		o.addDriverFlags(group("Driver"))
		o.addUpstreamFlags(fs)
	}
	o.addLeaderFlags(group("Leader election"))
	o.addServerFlags(group("API server and HTTP"))

	for _, g := range groups {
		g.VisitAll(func(f *pflag.Flag) {
			f.Hidden = o.Cluster.Enabled && slices.Contains(driverFlags, f.Name)
			if !f.Hidden {
				fs.AddFlag(f)
			}
		})
	}

	logsapi.AddFlags(o.Logs, fs)
	o.given = fs.Changed
	if !o.Cluster.Enabled {
		o.recordRepeats(fs)
	}
	return groups
}

func (o *Options) addMainFlags(fs *pflag.FlagSet) {
	fs.StringVar(&o.CSIAddress, "csi-address", o.CSIAddress, "path or unix:// URL of the CSI driver's socket")
	fs.StringVar(&o.Failover.Mode, "failover-mode", o.Failover.Mode, "off, observe (only report) or enforce (move pods)")
	fs.StringVar(&o.Failover.Fence, "fence", o.Failover.Fence, "how the driver revokes a node's access: "+fenceChoices(noFence.name))
	fs.StringSliceVar(&o.Controllers, "controllers", o.Controllers, `"*" (all but resizer and snapshotter), "name" or "-name"`)
	fs.StringVar(&o.HTTPEndpoint, "http-endpoint", o.HTTPEndpoint, "address for probes, metrics and debug pages, such as :8080")
}

func (o *Options) addDriverFlags(fs *pflag.FlagSet) {
	fs.DurationVar(&o.Timeout, "timeout", o.Timeout, "timeout of a call to the driver; see --hold-off before lowering it")
	fs.IntVar(&o.WorkerThreads, "worker-threads", o.WorkerThreads, fmt.Sprintf("workers per queue; the provisioner has %d unless this is set", defaultProvisionerThreads))
	fs.DurationVar(&o.RetryIntervalStart, "retry-interval-start", o.RetryIntervalStart, "first backoff after a failed operation; doubles")
	fs.DurationVar(&o.RetryIntervalMax, "retry-interval-max", o.RetryIntervalMax, "longest backoff after a failed operation")
	fs.DurationVar(&o.DrainTimeout, "drain-timeout", o.DrainTimeout, "time for calls in flight after SIGTERM; give the Pod 10s more")
	fs.StringVar(&o.Attacher.DefaultFSType, "default-fstype", o.Attacher.DefaultFSType, "filesystem type of volumes that specify none; empty: the driver's")
	fs.Var(gatesFlag(&o.Upstream.FeatureGates), "feature-gates", "feature gates of the upstream sidecars, such as Topology=false")
	fs.IntVar(&o.Attacher.MaxEntries, "max-entries", o.Attacher.MaxEntries, "page size of the driver's lists; 0: no limit")
	fs.DurationVar(&o.CSIConnectTimeout, "csi-connect-timeout", o.CSIConnectTimeout, "how long to wait for the driver at startup")
	fs.IntVar(&o.CSIMaxReceiveBytes, "csi-max-receive-bytes", o.CSIMaxReceiveBytes, "largest response accepted from the driver")
	for _, capability := range fenceCapabilities() {
		capability.addFlags(o, fs)
	}
}

func (o *Options) addServerFlags(fs *pflag.FlagSet) {
	fs.StringVar(&o.Kubeconfig, "kubeconfig", o.Kubeconfig, "path of a kubeconfig; empty: $KUBECONFIG, else the Pod's ServiceAccount")
	fs.Float32Var(&o.KubeAPIQPS, "kube-api-qps", o.KubeAPIQPS, "requests per second to the API server; 0: automatic")
	fs.IntVar(&o.KubeAPIBurst, "kube-api-burst", o.KubeAPIBurst, "burst of --kube-api-qps")
	fs.StringVar(&o.MetricsPath, "metrics-path", o.MetricsPath, "HTTP path of the metrics")
	fs.BoolVar(&o.Profiles, "enable-pprof", o.Profiles, "serve /debug/pprof/ at --http-endpoint, on the loopback interface")
}

func (o *Options) rateLimit() (qps float32, burst int) {
	return completeRateLimit(o.KubeAPIQPS, o.KubeAPIBurst, defaultQPS, defaultBurst)
}

// completeRateLimit fills in the missing half of a rate limit. If both are 0, they stay 0.
func completeRateLimit(qps float32, burst int, fallbackQPS float32, fallbackBurst int) (float32, int) {
	if qps == 0 && burst == 0 {
		return 0, 0
	}
	return cmp.Or(qps, fallbackQPS), cmp.Or(burst, fallbackBurst)
}

// mapFlag is a flag of the form key=value,key=value.
type mapFlag struct {
	pairs *map[string]string
	// separators may stand between key and value. The upstream sidecars write labels as key:value.
	separators string
	syntax     string
}

// Type implements pflag.Value.
func (f mapFlag) Type() string { return f.syntax }

// String implements pflag.Value.
func (f mapFlag) String() string {
	var items []string
	for _, key := range slices.Sorted(maps.Keys(*f.pairs)) {
		items = append(items, key+"="+(*f.pairs)[key])
	}
	return strings.Join(items, ",")
}

// Set adds pairs. It ignores spaces around a pair and empty pairs, which charts often render.
func (f mapFlag) Set(text string) error {
	if *f.pairs == nil {
		*f.pairs = map[string]string{}
	}

	for item := range strings.SplitSeq(text, ",") {
		item = strings.TrimSpace(item)
		if i := strings.IndexAny(item, f.separators); i >= 0 {
			(*f.pairs)[item[:i]] = item[i+1:]
		} else if item != "" {
			return fmt.Errorf("%q has no value: write key=value", item)
		}
	}
	return nil
}
