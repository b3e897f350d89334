package app

import (
	"bytes"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/ha-sidecar/ha-sidecar/internal/base/version"
)

// runMain runs a command line that ends at once.
func runMain(t *testing.T, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	var out, errs bytes.Buffer
	code = Main(t.Context(), args, &out, &errs)
	return code, out.String(), errs.String()
}

// enforce is a valid command line that moves pods.
var enforce = []string{"--failover-mode=enforce", "--fence=detach"}

// An invalid command line exits with 2 and one line that names the flag and what to do.
func TestInvalidCommandLines(t *testing.T) {
	for _, c := range []struct {
		args []string
		want []string
	}{
		{[]string{"--no-such-flag"}, []string{"--no-such-flag"}},
		{[]string{"--timeout=soon"}, []string{"--timeout", "soon"}},
		{[]string{"start"}, []string{`unexpected argument "start"`, "follows ="}},
		{[]string{"version", "now"}, []string{`unexpected argument "now"`}},
		{[]string{"version", "--output=yaml"}, []string{`--output="yaml"`, "json"}},
		{[]string{"version", "--no-such-flag"}, []string{"--no-such-flag"}},
		{[]string{"--fence-addresses=InternalIP"}, []string{"--fence-addresses needs --fence=network"}},
		{[]string{"--fence=network", "--fence-addresses=10.0.0.1"}, []string{"--fence-addresses", `"10.0.0.1"`, "NODE=ADDRESS"}},
		{[]string{"--csi-address="}, []string{"--csi-address is empty", "give the path"}},
		{[]string{"--csi-address=tcp://1.2.3.4:5"}, []string{"--csi-address=tcp://1.2.3.4:5", "only unix sockets"}},
		{[]string{"--csi-address=csi.sock"}, []string{"--csi-address=csi.sock", "absolute"}},
		{[]string{"--csi-address=unix:/csi.sock"}, []string{"--csi-address=unix:/csi.sock", "use /path or unix:///path"}},
		{[]string{"-no-such-flag"}, []string{"-no-such-flag"}},
		{[]string{"-hold-of=1s"}, []string{"unknown flag: --hold-of;"}},
		{[]string{"--failover-mode enforce"}, []string{"--failover-mode enforce", "write --flag=value"}},
		{[]string{"cluster", "--failover-mode enforce"}, []string{"write --flag=value"}},
		{[]string{"--default-fstype=ext4 "}, []string{`--default-fstype="ext4 "`, "remove the whitespace"}},
		{[]string{"--provisioner-default-fstype=ext4 --v=2"}, []string{`--provisioner-default-fstype="ext4 --v=2"`, "argument of its own"}},
		{[]string{"--controllers=-provisioner"}, []string{"runs nothing", "begin with *,"}},
		{[]string{"--http-endpoint=8080"}, []string{"--http-endpoint=8080", "give :port"}},
		{[]string{"--http-endpoint=:port"}, []string{"--http-endpoint=:port", "give :port"}},
		{[]string{"--fence=all"}, []string{"--fence=all", "none, detach or network"}},
		{[]string{"--csi-connect-timeout=0"}, []string{"--csi-connect-timeout=0s", "positive"}},
		{[]string{"--csi-max-receive-bytes=0"}, []string{"--csi-max-receive-bytes=0", "positive"}},
		{[]string{"--kube-api-qps=-1"}, []string{"--kube-api-qps=-1", "negative"}},
		{[]string{"--kube-api-burst=-1"}, []string{"--kube-api-burst=-1", "negative"}},
		{[]string{"--controllers=nosuch"}, []string{"--controllers", `"nosuch"`, "provisioner, attacher, health, resizer, snapshotter, failover"}},
		{[]string{"--controllers=-health,-failover,-provisioner,-attacher,*"}, []string{"--controllers", "runs nothing"}},
		{[]string{"--controllers=failover"}, []string{"--controllers", "failover needs health"}},
		{[]string{"--controllers=*,nodecontroller"}, []string{"--controllers", "nodecontroller runs alone"}},
		{[]string{"--controllers=nodecontroller", "--node-deployment"}, []string{"--controllers", "nodecontroller runs alone"}},
		{[]string{"--nodecontroller-eviction-timeout=0"}, []string{"--nodecontroller-eviction-timeout=0s", "positive"}},
		{[]string{"--nodecontroller-nodes=node_1"}, []string{"--nodecontroller-nodes", `"node_1"`}},
		{[]string{"--timeout=-1s"}, []string{"--timeout=-1s", "positive"}},
		{[]string{"--worker-threads=0"}, []string{"--worker-threads=0", "positive"}},
		{[]string{"--retry-interval-start=0"}, []string{"--retry-interval-start=0s", "positive"}},
		{[]string{"--retry-interval-start=2s", "--retry-interval-max=1s"}, []string{"--retry-interval-max=1s", "--retry-interval-start=2s"}},
		{[]string{"--attacher-timeout=-1s"}, []string{"--attacher-timeout=-1s", "negative"}},
		{[]string{"--attacher-worker-threads=-1"}, []string{"--attacher-worker-threads=-1", "negative"}},
		{[]string{"--attacher-retry-interval-start=10m"}, []string{"--attacher-retry-interval-max=5m0s", "--attacher-retry-interval-start=10m0s"}},
		{[]string{"--provisioner-timeout=-1s"}, []string{"--provisioner-timeout=-1s", "negative"}},
		{[]string{"--provisioner-worker-threads=-1"}, []string{"--provisioner-worker-threads=-1", "negative"}},
		{[]string{"--provisioner-retry-interval-start=10m"}, []string{"--provisioner-retry-interval-max=5m0s", "--provisioner-retry-interval-start=10m0s"}},
		{[]string{"--snapshot-orphan-sweep-interval=-1s"}, []string{"--snapshot-orphan-sweep-interval=-1s", "negative"}},
		{[]string{"--cloning-protection-threads=0"}, []string{"--cloning-protection-threads=0", "positive"}},
		{[]string{"--capacity-threads=0"}, []string{"--capacity-threads=0", "positive"}},
		{[]string{"--capacity-poll-interval=0"}, []string{"--capacity-poll-interval=0s", "positive"}},
		{[]string{"--kube-api-capacity-qps=-1"}, []string{"--kube-api-capacity-qps=-1", "negative"}},
		{[]string{"--kube-api-capacity-burst=-1"}, []string{"--kube-api-capacity-burst=-1", "negative"}},
		{[]string{"--capacity-ownerref-level=-2"}, []string{"--capacity-ownerref-level=-2", "no owner"}},
		{[]string{"--volume-name-prefix=PVC_"}, []string{"--volume-name-prefix=PVC_", "name of a PersistentVolume"}},
		{[]string{"--volume-name-uuid-length=0"}, []string{"--volume-name-uuid-length=0", "8 to 32"}},
		{[]string{"--volume-name-uuid-length=33"}, []string{"--volume-name-uuid-length=33", "8 to 32"}},
		{[]string{"--node-deployment-base-delay=0"}, []string{"--node-deployment-base-delay=0s", "positive"}},
		{[]string{"--node-deployment-base-delay=2m"}, []string{"--node-deployment-base-delay=2m0s", "--node-deployment-max-delay=1m0s"}},
		{[]string{"--node-deployment", "--leader-election"}, []string{"--leader-election with --node-deployment", "only one"}},
		{append(enforce, "--node-deployment"), []string{"--failover-mode=enforce with --node-deployment", "one ha-sidecar for the cluster"}},
		{[]string{"--node-deployment", "--controllers=attacher"}, []string{"--controllers", "only the provisioner"}},
		{[]string{"--health-interval=0"}, []string{"--health-interval=0s", "positive"}},
		{[]string{"--health-confirmations=0"}, []string{"--health-confirmations=0", "positive"}},
		{[]string{"--health-confirm-after=0"}, []string{"--health-confirm-after=0s", "positive"}},
		{[]string{"--suspect-for=0"}, []string{"--suspect-for=0s", "positive"}},
		{[]string{"--reconnect-timeout=-1s"}, []string{"--reconnect-timeout=-1s", "negative"}},
		{[]string{"--lease-grace=0"}, []string{"--lease-grace=0s", "positive"}},
		{[]string{"--legacy-abnormal=ignore"}, []string{"--legacy-abnormal=ignore", "report or failover"}},
		{[]string{"--node-failure=ping"}, []string{"--node-failure=ping", "notready, lease or a duration"}},
		{[]string{"--node-failure=20"}, []string{"--node-failure=20", "such as 20s"}},
		{[]string{"--node-failure=Lease"}, []string{"--node-failure=Lease", "notready, lease or a duration"}},
		{[]string{"--node-failure=4.9s"}, []string{"--node-failure=4.9s", "at least 5s"}},
		{[]string{"--node-failure=0"}, []string{"--node-failure=0", "at least 5s"}},
		{[]string{"--node-failure=-1m"}, []string{"--node-failure=-1m", "at least 5s"}},
		{[]string{"--node-failure=38s"}, []string{"--node-failure=38s", "--fence=detach"}},
		{[]string{"--node-failure=lease"}, []string{"--node-failure=lease", "--fence=detach"}},
		{[]string{"--failover-mode=on"}, []string{"--failover-mode=on", "off, observe or enforce"}},
		{[]string{"--failover-scope=some"}, []string{"--failover-scope=some", "all or opt-in"}},
		{[]string{"--maintenance-timeout=-1s"}, []string{"--maintenance-timeout=-1s", "negative"}},
		{[]string{"--override-eviction-webhooks"}, []string{"--override-eviction-webhooks needs --override-pdb"}},
		{[]string{"--max-failing-nodes=many"}, []string{"--max-failing-nodes=many", "percentage"}},
		{[]string{"--max-failing-nodes=200%"}, []string{"--max-failing-nodes=200%", "between"}},
		{[]string{"--moves-per-minute=0"}, []string{"--moves-per-minute=0", "at least 1"}},
		{[]string{"--hold-off=-1s"}, []string{"--hold-off=-1s", "negative"}},
		{[]string{"--storm-cooldown=-1s"}, []string{"--storm-cooldown=-1s", "negative"}},
		{[]string{"--workload-free-moves=0"}, []string{"--workload-free-moves=0", "at least 1"}},
		{[]string{"--evict-deadline=0"}, []string{"--evict-deadline=0s", "positive"}},
		{[]string{"--evict-grace-max=0"}, []string{"--evict-grace-max=0s", "at least 1s"}},
		{append(enforce, "--leader-election=false"), []string{"--failover-mode=enforce with --leader-election=false", "leave the election on"}},
		{append(enforce, "--controllers=health,failover"), []string{"--failover-mode=enforce needs the attacher", "--controllers"}},
		{append(enforce, "--controllers=attacher"), []string{"needs the health", "needs the failover"}},
		{[]string{"--leader-election-lease-duration=12s"}, []string{"--leader-election-lease-duration=12s", "--leader-election-renew-deadline=12s"}},
		{[]string{"--leader-election-lease-duration=12.9s"}, []string{"--leader-election-lease-duration=12.9s", "whole seconds"}},
		{[]string{"--leader-election-retry-period=11s"}, []string{"--leader-election-renew-deadline=12s", "--leader-election-retry-period=11s"}},
		{[]string{"--leader-election-retry-period=0"}, []string{"--leader-election-retry-period=0s", "positive"}},
		{[]string{"--leader-election-namespace=A_B"}, []string{"--leader-election-namespace=A_B"}},
		{[]string{"--leader-election-labels=a=b c"}, []string{"--leader-election-labels", "a=b c"}},
		{[]string{"--manual-detach-delay=-1s"}, []string{"--manual-detach-delay=-1s", "not be negative"}},
		{[]string{"--drain-timeout=0"}, []string{"--drain-timeout=0s", "positive"}},
		{[]string{"--metrics-path="}, []string{"--metrics-path=", "/metrics"}},
		{[]string{"--enable-pprof"}, []string{"--enable-pprof", "--http-endpoint"}},
		{[]string{"--metrics-path=/debug/pprof/heap"}, []string{"--metrics-path=/debug/pprof/heap", "plain path"}},
		{[]string{"--metrics-path=/readyz"}, []string{"--metrics-path=/readyz", "none of"}},
		{[]string{"--metrics-path=/{"}, []string{"--metrics-path=/{", "plain path"}},
		{[]string{"--logging-format=xml"}, []string{"xml"}},
		{[]string{"--max-entries=-1"}, []string{"--max-entries=-1", "between"}},
		{[]string{"--reconcile-sync=10ms"}, []string{"--reconcile-sync=10ms", "at least 1s"}},
		{[]string{"--detach-orphans", "--reconcile-sync=0"}, []string{"--detach-orphans needs --reconcile-sync"}},
		{[]string{"--fence=power"}, []string{"--fence=power", "ha-sidecar cluster with --power-config"}},
		{[]string{"--power-config=power.yaml"}, []string{"unknown flag: --power-config"}},
		{[]string{"cluster", "now"}, []string{`unexpected argument "now"`, "see ha-sidecar cluster --help"}},
		{[]string{"cluster", "--csi-address=/csi.sock"}, []string{"unknown flag: --csi-address"}},
		{[]string{"cluster", "--fence=detach"}, []string{"unknown flag: --fence"}},
		{[]string{"cluster", "--max-silent-nodes=50%"}, []string{"--max-silent-nodes=50%", "49%"}},
		{[]string{"cluster", "--max-silent-nodes=0"}, []string{"at least 1"}},
		{[]string{"cluster", "--leader-election=false"}, []string{"unknown flag: --leader-election"}},
		{[]string{"cluster", "--drivers=a.example.com,b_c"}, []string{`--drivers: "b_c"`, "kubectl get csidrivers"}},
		{[]string{"cluster", "--drivers=*,a"}, []string{`--drivers: "*"`, "omit the flag"}},
		{[]string{"cluster", "--failover-mode=on", "--health-interval=0"}, []string{"--failover-mode=on", "--health-interval=0s"}},
		{[]string{"cluster", "--power-config=no-such-file"}, []string{"--power-config", "no-such-file"}},
		{[]string{"cluster", "--power-config=" + writeFile(t, "devices:\n- agent: /bin/true")}, []string{"--power-config", "line 2"}},
		{[]string{"power", "off"}, []string{`unknown command "off"`, "test"}},
		{[]string{"power", "test", "n1"}, []string{"--power-config", "see ha-sidecar power test --help"}},
		{[]string{"power", "test", "--power-config=power.yaml"}, []string{"one node"}},
		{[]string{"power", "test", "n1", "n2", "--power-config=power.yaml"}, []string{"one node"}},
		{[]string{"power", "test", "n1", "--power-config=/missing/power.yaml"}, []string{"--power-config", "no such file"}},
		{[]string{"power", "test", "n1", "--force"}, []string{"unknown flag: --force"}},
		{[]string{"node-monitor", "--node-name=n1"}, []string{"--driver-name is required", "--all-drivers"}},
		{[]string{"node-monitor", "--node-name=n1", "--all-drivers", "--driver-name=a"}, []string{"--all-drivers: remove --driver-name"}},
		{[]string{"node-monitor", "--node-name=n1", "--all-drivers", "--csi-address=" + t.TempDir()}, []string{"--all-drivers: remove"}},
		// All problems are reported at once.
		{[]string{"--timeout=0", "--fence=stonith", "--moves-per-minute=0"}, []string{"--timeout", "--fence", "--moves-per-minute"}},
	} {
		t.Run(strings.Join(c.args, " "), func(t *testing.T) {
			// If validation misses the problem, stay away from the default socket and from any cluster.
			t.Setenv("KUBECONFIG", t.TempDir()+"/missing")
			if !slices.Contains([]string{"version", "cluster", "power", "node-monitor"}, c.args[0]) {
				c.args = append([]string{"--csi-address=" + t.TempDir()}, c.args...)
			}
			code, _, stderr := runMain(t, c.args...)
			if code != exitUsage {
				t.Errorf("exit code %d, want %d", code, exitUsage)
			}
			if strings.Count(stderr, "\n") != 1 || !strings.HasPrefix(stderr, "ha-sidecar: ") {
				t.Errorf("stderr %q, want one line", stderr)
			}
			for _, want := range c.want {
				if !strings.Contains(stderr, want) {
					t.Errorf("stderr %q lacks %q", stderr, want)
				}
			}
		})
	}
}

func TestGoodCommandLines(t *testing.T) {
	for _, args := range [][]string{
		{},
		enforce,
		{"--failover-mode=enforce"},
		{"--leader-election=false"},
		{"--leader-election=false", "--leader-election-lease-duration=0"},
		{"--controllers=attacher"},
		{"--controllers=*,-failover"},
		{"--controllers=nodecontroller", "--nodecontroller-nodes=NODE-1,10.0.0.2"},
		{"--failover-mode=off"},
		{"--kube-api-qps=5", "--kube-api-burst=10"},
		{"--csi-address=unix:///run/csi/socket"},
		{"--max-failing-nodes=3"},
		{"--leader-election-lease-duration=4s", "--leader-election-renew-deadline=3s", "--leader-election-retry-period=1s"},
		{"--leader-election-labels=app=a,example.com/b=c"},
		{"--legacy-abnormal=failover"},
		{"cluster"},
		{"cluster", "--failover-mode=enforce", "--drivers=A.example.com, b.example.com,"},
		{"cluster", "--drivers=*"},
		{"cluster", "--failover-mode=enforce", "--power-config=" + writeFile(t, "devices:\n- {node: n1, agent: /bin/true}")},
		{"cluster", "--failover-mode=off", "--power-config=no-such-file"},
	} {
		if errs := parse(t, args...).Validate(); len(errs) > 0 {
			t.Errorf("%q: %v", args, errs)
		}
	}
}

func TestUnderscoresInFlags(t *testing.T) {
	_, _, stderr := runMain(t, "--csi_address=", "--worker_threads=0")
	if !strings.Contains(stderr, "--csi-address is empty") || !strings.Contains(stderr, "--worker-threads=0") {
		t.Errorf("stderr %q: flags with underscores are not known", stderr)
	}
}

func TestVersion(t *testing.T) {
	for _, arg := range []string{"version", "--version"} {
		if code, stdout, stderr := runMain(t, arg); code != exitOK || stdout != version.Get().String()+"\n" || stderr != "" {
			t.Errorf("%s: %d, %q, %q", arg, code, stdout, stderr)
		}
	}
	code, stdout, _ := runMain(t, "version", "-o", "json")
	var info version.Info
	if err := json.Unmarshal([]byte(stdout), &info); code != exitOK || err != nil || info != version.Get() {
		t.Errorf("%d, %q, %v", code, stdout, err)
	}
}

func TestHelp(t *testing.T) {
	code, stdout, stderr := runMain(t, "--help")
	if code != exitOK || stderr != "" || !strings.Contains(stdout, "Main flags:\n      --csi-address") {
		t.Errorf("%d, %q, %q", code, stdout, stderr)
	}
	newCommand(t.Context(), NewOptions()).Flags().VisitAll(func(f *pflag.Flag) {
		if n := len(regexp.MustCompile(`(?m)^ +(-., )?--`+f.Name+`(\[=true\|false\])? `).FindAllString(stdout, -1)); n != 1 && !f.Hidden {
			t.Errorf("--%s is listed %d times", f.Name, n)
		}
	})
	if _, stdout, _ := runMain(t, "node-monitor", "--help"); !strings.Contains(stdout, "--kubelet-dir") || strings.Contains(stdout, "--fence") {
		t.Errorf("node-monitor must list only its own flags:\n%s", stdout)
	}
	if _, stdout, _ := runMain(t, "cluster", "--help"); !strings.Contains(stdout, "--power-config string") || strings.Contains(stdout, "--fence ") {
		t.Errorf("cluster must list only its own flags:\n%s", stdout)
	}
}

func TestNodeMonitorOfAllDriversReportsToCluster(t *testing.T) {
	o := &nodeMonitorOptions{logs: NewOptions().Logs}
	fs := pflag.NewFlagSet("t", pflag.ContinueOnError)
	o.addFlags(fs)
	if err := errors.Join(fs.Parse([]string{"--all-drivers", "--node-name=n1"}), o.validate()); err != nil || !o.monitor.Drivers.IsCluster() {
		t.Errorf("the drivers are %q, %v", o.monitor.Drivers, err)
	}
}

func TestOneLine(t *testing.T) {
	if got := oneLine(errors.Join(errors.New("a"), errors.New("b\n\nc\n"))); got != "a; b; c" {
		t.Errorf("oneLine() = %q", got)
	}
}

// A runtime failure, here a port in use, exits with 1.
func TestFailureIsOneLine(t *testing.T) {
	busy := httptest.NewServer(http.NotFoundHandler())
	defer busy.Close()
	address := busy.Listener.Addr().String()
	code, _, stderr := runMain(t, "--csi-address="+t.TempDir()+"/csi.sock", "--http-endpoint="+address)
	if code != exitFailure || strings.Count(stderr, "\nha-sidecar: ")+1 > 2 || !strings.Contains(stderr, "listening on --http-endpoint "+address) {
		t.Errorf("%d, %q", code, stderr)
	}
	lines := strings.Split(strings.TrimSuffix(stderr, "\n"), "\n")
	if last := lines[len(lines)-1]; !strings.HasPrefix(last, "ha-sidecar: ") {
		t.Errorf("the last line is %q", last)
	}
}
