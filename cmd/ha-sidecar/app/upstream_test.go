package app

import (
	"strings"
	"testing"
	"time"
)

// Every flag of external-attacher v4.13 is accepted, so its manifest only needs another image.
func TestFlagsOfExternalAttacher(t *testing.T) {
	_, stderr, err := parseAll(t, strings.Fields(`--csi-address=/csi/csi.sock --timeout=60s --worker-threads=100
		--retry-interval-start=500ms --retry-interval-max=2m --resync=5m --reconcile-sync=2m --max-entries=100
		--default-fstype=ext4 --max-grpc-log-length=0 --kube-api-qps=50 --kube-api-burst=100
		--leader-election --leader-election-namespace=ns --leader-election-lease-duration=30s
		--leader-election-renew-deadline=20s --leader-election-retry-period=5s --leader-election-labels=a:b
		--metrics-address=:8080 --metrics-path=/m --kubeconfig=/k --automaxprocs
		--feature-gates=ReleaseLeaderElectionOnExit=true,MutableCSINodeAllocatableCount=false --v=5 --logging-format=text`)...)
	if err != nil {
		t.Fatal(err)
	}
	wantDeprecated(t, stderr, "metrics-address", "automaxprocs", "max-grpc-log-length")
}

func wantDeprecated(t *testing.T, stderr string, flags ...string) {
	t.Helper()
	for _, flag := range flags {
		if strings.Count(stderr, "Flag --"+flag+" ") != 1 {
			t.Errorf("want one warning about --%s, got %q", flag, stderr)
		}
	}
}

// Every flag of external-provisioner v6.3 is accepted.
func TestFlagsOfExternalProvisioner(t *testing.T) {
	o, stderr, err := parseAll(t, strings.Fields(`--csi-address=/csi/csi.sock --timeout=150s --worker-threads=16
		--retry-interval-start=1s --retry-interval-max=2m --default-fstype=ext4 --extra-create-metadata=true
		--strict-topology --immediate-topology=false --controller-publish-readonly --prevent-volume-mode-conversion=false
		--volume-name-prefix=pvc-a --volume-name-uuid-length=32 --cloning-protection-threads=2 --snapshot-orphan-sweep-interval=0
		--enable-capacity --capacity-threads=2 --capacity-poll-interval=30s --capacity-ownerref-level=2 --capacity-for-immediate-binding
		--kube-api-qps=50 --kube-api-burst=100 --kube-api-capacity-qps=2 --kube-api-capacity-burst=4
		--leader-election --leader-election-namespace=ns --leader-election-lease-duration=30s
		--leader-election-renew-deadline=20s --leader-election-retry-period=5s --leader-election-labels=a:b
		--http-endpoint=:8080 --metrics-path=/m --enable-pprof --kubeconfig=/k --master=https://api --automaxprocs
		--node-deployment=false --node-deployment-immediate-binding=false --node-deployment-base-delay=1s --node-deployment-max-delay=2s
		--feature-gates=Topology=true,VolumeAttributesClass=true,CrossNamespaceVolumeDataSource=false,ReleaseLeaderElectionOnExit=true
		--v=5 --vmodule=a=1 --logging-format=text --log-flush-frequency=1s`)...)
	if err != nil {
		t.Fatal(err)
	}
	wantDeprecated(t, stderr, "automaxprocs", "master")
	if o.Leader.Labels["a"] != "b" || o.Upstream.Master != "https://api" || o.kubeconfig() != "/k" {
		t.Errorf("the labels are %v, the server is %q, the kubeconfig %q", o.Leader.Labels, o.Upstream.Master, o.kubeconfig())
	}
}

// Real manifests use single dashes, old feature gates, and extra commas and spaces.
func TestFlagsOfManifestsInUse(t *testing.T) {
	for _, args := range [][]string{
		{"-v=2", "-csi-address=/csi/csi.sock", "-timeout=1200s", "-leader-election", "--leader-election-namespace=kube-system", "-worker-threads=1000", "-kube-api-qps=200", "-kube-api-burst=400"},
		{"--csi-address=/csi/csi.sock", "--timeout=1200s", "--feature-gates=Topology=true,HonorPVReclaimPolicy=true,VolumeAttributesClass=true"},
		{"--csi-address=/csi/csi.sock", "--timeout=1200s", "--feature-gates=Topology=true,"},
		{"--csi-address=/csi/csi.sock", "--timeout=1200s", "--feature-gates=Topology=true, VolumeAttributesClass=true", "--feature-gates="},
	} {
		if o, _, err := parseAll(t, args...); err != nil || o.CSIAddress != "/csi/csi.sock" || o.Timeout != 20*time.Minute {
			t.Errorf("%q: %v, --csi-address=%s --timeout=%v", args, err, o.CSIAddress, o.Timeout)
		}
	}
}

// The flags specific to external-health-monitor-controller v0.18 are accepted.
func TestFlagsOfExternalHealthMonitor(t *testing.T) {
	_, stderr, err := parseAll(t, strings.Fields(`--monitor-interval=60s --list-volumes-interval=5m
		--volume-list-add-interval=5m --node-list-add-interval=5m --enable-node-watcher=true`)...)
	if err != nil {
		t.Fatal(err)
	}
	wantDeprecated(t, stderr, append([]string{"enable-node-watcher"}, healthMonitorIntervals...)...)
}

// external-provisioner and kubectl read KUBECONFIG too.
func TestKubeconfigOfTheEnvironment(t *testing.T) {
	t.Setenv("KUBECONFIG", "/env")
	for args, want := range map[string]string{"": "/env", "--kubeconfig=/flag": "/flag"} {
		if o, _, err := parseAll(t, strings.Fields(args)...); err != nil || o.kubeconfig() != want {
			t.Errorf("%q: %q, %v, want %q", args, o.kubeconfig(), err, want)
		}
	}
}

func TestMetricsAddress(t *testing.T) {
	for _, tc := range []struct {
		args []string
		want string
	}{
		{nil, ""},
		{[]string{"--metrics-address=:1"}, ":1"},
		{[]string{"--http-endpoint=:2"}, ":2"},
	} {
		if o, _, err := parseAll(t, tc.args...); err != nil || o.endpoint() != tc.want {
			t.Errorf("%q: %q, %v, want %q", tc.args, o.endpoint(), err, tc.want)
		}
	}
}

func TestUpstreamFlagsRefused(t *testing.T) {
	for args, want := range map[string]string{
		"--metrics-address=:1 --http-endpoint=:2":           "give only --http-endpoint",
		"--feature-gates=Topologie=true":                    "Topologie is unknown",
		"--feature-gates=ReleaseLeaderElectionOnExit=maybe": "must be true or false",
		"--feature-gates=HonorPVReclaimPolicy=false":        "remove it",
		"--feature-gates=Topology":                          "write key=value",
		"--snapshot-name-uuid-length=0":                     "use 8 to 32",
		"--groupsnapshot-name-uuid-length=33":               "use 8 to 32",
		"--snapshot-name-prefix=":                           "use 1 to 91 characters",
		"--modify-timeout=-1s":                              "--modify-timeout=-1s: must not be negative",
		"--enable-volume-group-snapshots=maybe":             "must be true or false",
		"--resync=10ms":                                     "--resync=10ms: at least 1s",
		"--resync=-1s":                                      "--resync=-1s: at least 1s",
	} {
		if _, _, err := parseAll(t, strings.Fields(args)...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", args, err, want)
		}
	}
}

// Only these two feature gates have an effect.
func TestFeaturesCanBeSwitchedOff(t *testing.T) {
	for args, want := range map[string][2]bool{
		"":                               {true, true},
		"--feature-gates=Topology=true":  {true, true},
		"--feature-gates=Topology=false": {false, true},
		"--feature-gates=VolumeAttributesClass=0": {true, false},
	} {
		o, _, err := parseAll(t, strings.Fields(args)...)
		if got := [2]bool{o.Upstream.gate("Topology"), o.Upstream.gate("VolumeAttributesClass")}; err != nil || got != want {
			t.Errorf("%q: %v, %v; want %v", args, got, err, want)
		}
	}
}

func TestFlagsOfExternalResizerAndSnapshotter(t *testing.T) {
	for args, want := range map[string]struct {
		resize, snapshot time.Duration
		workers          int
		groups           bool
	}{
		"":                                  {15 * time.Second, time.Minute, 10, true},
		"--timeout=150s --resync-period=1h": {150 * time.Second, 150 * time.Second, 10, true},
		"--resize-timeout=2m --modify-timeout=1m --workers=100":                                                 {2 * time.Minute, time.Minute, 100, true},
		"--resize-timeout=2m --resizer-timeout=5s --snapshotter-timeout=7s":                                     {5 * time.Second, 7 * time.Second, 10, true},
		"--feature-gates=RecoverVolumeExpansionFailure=true,AnnotateFsResize=true,CSIVolumeGroupSnapshot=false": {15 * time.Second, time.Minute, 10, false},
		"--enable-volume-group-snapshots=false -handle-volume-inuse-error=false --extra-modify-metadata":        {15 * time.Second, time.Minute, 10, false},
		"--enable-volume-group-snapshots --snapshot-name-prefix=snap --snapshot-name-uuid-length=8":             {15 * time.Second, time.Minute, 10, true},
	} {
		o, _, err := parseAll(t, strings.Fields(args)...)
		if err != nil {
			t.Fatalf("%s: %v", args, err)
		}
		got := want
		got.resize, got.snapshot, got.workers, got.groups = o.resizerCalls().Timeout, o.snapshotterCalls().Timeout, o.resizerCalls().WorkerThreads, o.Upstream.gate(gateGroupSnapshot)
		if got != want {
			t.Errorf("%s: %+v, want %+v", args, got, want)
		}
	}
}

func TestOnlyGatesWithoutEffectAreReported(t *testing.T) {
	for gates, want := range map[string]string{
		"CrossNamespaceVolumeDataSource=true":                "",
		"Topology=false,HonorPVReclaimPolicy=true":           "",
		"Topology=true,MutableCSINodeAllocatableCount=false": "MutableCSINodeAllocatableCount",
	} {
		o, stderr, err := parseAll(t, "--feature-gates="+gates)
		if got := strings.Join(o.ignoredGates(), ","); err != nil || stderr != "" || got != want {
			t.Errorf("%s: %v, prints %q and ignores %q, want %q", gates, err, stderr, got, want)
		}
	}
}
