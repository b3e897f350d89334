package app

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/pflag"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Manifests depend on the flags and their defaults. The logging flags belong to component-base.
func TestFlags(t *testing.T) {
	o := NewOptions()
	fs := pflag.NewFlagSet("t", pflag.ContinueOnError)
	o.addFlags(fs)
	var got []string
	fs.VisitAll(func(f *pflag.Flag) {
		if f.Usage == "" {
			t.Errorf("--%s has no description", f.Name)
		}
		if !strings.HasPrefix(f.Name, "log") && f.Name != "v" && f.Name != "vmodule" {
			got = append(got, f.Name+"="+f.DefValue)
		}
	})
	want := strings.Fields(`
attacher-default-fstype= attacher-retry-interval-max=0s attacher-retry-interval-start=0s attacher-timeout=0s attacher-worker-threads=0 automaxprocs=false capacity-for-immediate-binding=false
capacity-ownerref-level=1 capacity-poll-interval=1m0s capacity-threads=1 cloning-protection-threads=1 controller-publish-readonly=false controllers=[*]
csi-addons-address= csi-address=/run/csi/socket csi-connect-timeout=2m0s csi-max-receive-bytes=16777216 default-fstype= detach-orphans=false drain-timeout=20s
enable-capacity=false enable-node-watcher=false enable-pprof=false enable-volume-group-snapshots= evict-deadline=1m0s evict-grace-max=30s extra-create-metadata=false
extra-modify-metadata=false failover-mode=observe failover-scope=all feature-gates= fence=none fence-addresses=[] groupsnapshot-name-prefix=groupsnapshot
groupsnapshot-name-uuid-length=-1 handle-volume-inuse-error=true health-confirm-after=10s health-confirmations=3 health-interval=30s hold-off=15s http-endpoint=
immediate-topology=true kube-api-burst=0 kube-api-capacity-burst=0 kube-api-capacity-qps=0 kube-api-qps=0 kubeconfig= leader-election=true leader-election-labels=
leader-election-lease-duration=15s leader-election-namespace= leader-election-renew-deadline=12s leader-election-retry-period=2s lease-grace=20s legacy-abnormal=report
list-volumes-interval=0s maintenance-timeout=5m0s manual-detach-delay=0s master= max-entries=0 max-failing-nodes=20% max-grpc-log-length=-1 max-silent-nodes= metrics-address=
metrics-path=/metrics modify-timeout=0s monitor-interval=0s moves-per-minute=120 node-deployment=false node-deployment-base-delay=20s
node-deployment-immediate-binding=true node-deployment-max-delay=1m0s node-failure=notready node-list-add-interval=1m0s nodecontroller-eviction-timeout=5m0s
nodecontroller-nodes=[] override-eviction-webhooks=false override-pdb=false prevent-volume-mode-conversion=true provisioner-default-fstype=
provisioner-retry-interval-max=0s provisioner-retry-interval-start=0s provisioner-timeout=0s provisioner-worker-threads=0 reconcile-sync=1m0s reconnect-timeout=1m0s require-proof=true resize-timeout=0s
resizer-feature-gates= resizer-retry-interval-max=0s resizer-retry-interval-start=0s resizer-timeout=0s resizer-worker-threads=0 resync=10m0s resync-period=0s retry-interval-max=5m0s
retry-interval-start=1s snapshot-name-prefix=snapshot snapshot-name-uuid-length=-1 snapshot-orphan-sweep-interval=5m0s snapshotter-extra-create-metadata= snapshotter-retry-interval-max=0s
snapshotter-retry-interval-start=0s snapshotter-timeout=0s snapshotter-worker-threads=0 storm-cooldown=5m0s strict-topology=false suspect-for=10m0s timeout=15s
trust-node-deletion=false trust-shutdown-taint=auto volume-list-add-interval=1m0s volume-name-prefix=pvc volume-name-uuid-length=-1 worker-threads=10 workers=0
workload-backoff-initial=1m0s workload-backoff-max=30m0s workload-free-moves=3`)
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("flags (-want +got):\n%s", diff)
	}
}

func TestFlagsOfCluster(t *testing.T) {
	var got []string
	newClusterCommand().Flags().VisitAll(func(f *pflag.Flag) {
		if !strings.HasPrefix(f.Name, "log") && f.Name != "v" && f.Name != "vmodule" {
			got = append(got, f.Name+"="+f.DefValue)
		}
	})
	want := strings.Fields(`
class-fences=[] drivers=[] enable-pprof=false evict-deadline=1m0s evict-grace-max=30s failover-mode=observe failover-scope=all fence-addresses=[] health-confirm-after=10s health-interval=30s hold-off=15s
http-endpoint= kube-api-burst=0 kube-api-qps=0 kubeconfig= leader-election-labels= leader-election-lease-duration=15s leader-election-namespace=
leader-election-renew-deadline=12s leader-election-retry-period=2s lease-grace=20s maintenance-timeout=5m0s max-failing-nodes=20% max-silent-nodes= metrics-path=/metrics moves-per-minute=120 node-failure=notready
override-eviction-webhooks=false override-pdb=false power-config= reconnect-timeout=1m0s require-proof=true storm-cooldown=5m0s suspect-for=10m0s trust-node-deletion=false trust-shutdown-taint=auto
workload-backoff-initial=1m0s workload-backoff-max=30m0s workload-free-moves=3`)
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("flags (-want +got):\n%s", diff)
	}
}

func TestTimeoutsFollowTheFlags(t *testing.T) {
	o := parse(t, "--timeout=10s", "--hold-off=1s")
	if o.attachHoldOff() != 10*time.Second || o.fenceTimeout() != 30*time.Second {
		t.Errorf("hold-off %v, fence timeout %v", o.attachHoldOff(), o.fenceTimeout())
	}
	o = parse(t, "--timeout=10s", "--attacher-timeout=1m")
	if o.attachHoldOff() != time.Minute {
		t.Errorf("hold-off %v, want the attacher's own timeout", o.attachHoldOff())
	}
	// The leader before may have had a longer timeout.
	o = parse(t, "--timeout=10s", "--hold-off=40s")
	if o.attachHoldOff() != 40*time.Second || o.fenceTimeout() != time.Minute {
		t.Errorf("hold-off %v, fence timeout %v, want --hold-off to count", o.attachHoldOff(), o.fenceTimeout())
	}
}

func TestPolicyFollowsTheFlags(t *testing.T) {
	p := parse(t, "--failover-scope=opt-in", "--maintenance-timeout=1h", "--trust-node-deletion", "--override-pdb", "--override-eviction-webhooks").policy(volume.OneDriver("d"))
	if p.Scope != "opt-in" || p.MaintenanceTimeout != time.Hour || !p.TrustNodeDeletion {
		t.Errorf("policy %+v", p)
	}
}

// Unconfirmed failures count towards the circuit breaker for as long as confirmation can take.
func TestCircuitBreakerWindowFollowsTheFlags(t *testing.T) {
	for flags, least := range map[string]time.Duration{
		"--health-interval=30s --health-confirmations=3": 99 * time.Second,
		"--health-confirmations=5":                       165 * time.Second,
		"--health-interval=1s":                           3300 * time.Millisecond,
		"--health-confirm-after=1h":                      time.Hour,
	} {
		got := parse(t, strings.Fields(flags)...).policy(volume.OneDriver("d")).StormWindow
		if got < least || got > least+time.Minute {
			t.Errorf("%s: %v, want at least %v", flags, got, least)
		}
	}
}

// If only QPS or burst is set, the other gets the upstream default.
func TestRateLimitDefaults(t *testing.T) {
	type limit struct {
		qps   float32
		burst int
	}
	for args, want := range map[string]struct{ all, capacity limit }{
		"":                                    {},
		"--kube-api-qps=7 --kube-api-burst=9": {all: limit{7, 9}},
		"--kube-api-qps=50":                   {all: limit{50, 10}},
		"--kube-api-burst=20":                 {all: limit{5, 20}},
		"--kube-api-capacity-qps=0.5":         {capacity: limit{0.5, 5}},
		"--kube-api-capacity-burst=2":         {capacity: limit{1, 2}},
		"--kube-api-capacity-qps=20 --kube-api-capacity-burst=40": {capacity: limit{20, 40}},
	} {
		o, stderr, err := parseAll(t, strings.Fields(args)...)
		if qps, burst := o.rateLimit(); err != nil || stderr != "" || (limit{qps, burst}) != want.all {
			t.Errorf("%q: %v and %d, %q, %v; want %v", args, qps, burst, stderr, err, want.all)
		}
		if qps, burst := o.Capacity.rateLimit(); (limit{qps, burst}) != want.capacity {
			t.Errorf("%q: %v and %d for capacity; want %v", args, qps, burst, want.capacity)
		}
	}
}
