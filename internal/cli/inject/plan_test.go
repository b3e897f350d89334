package inject

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/cmd/ha-sidecar/app"
)

func TestEachSidecarKeepsItsSettings(t *testing.T) {
	for _, c := range []struct{ containers, want string }{
		{"csi-external-health-monitor-controller --timeout=3s; csi-snapshotter", "--timeout=3s --snapshotter-timeout=1m"},
		{"csi-external-health-monitor-controller --monitor-interval=10m --resync=1h", "--monitor-interval=10m --list-volumes-interval=5m !--resync"},
		{"csi-resizer --timeout=1m --resize-timeout=5m", "--resizer-timeout=5m !--resize-timeout"},
		{"csi-attacher --default-fstype=xfs; csi-provisioner", "--attacher-default-fstype=xfs !--default-fstype !--provisioner-default"},
		{"csi-snapshotter --extra-create-metadata; csi-provisioner", "--snapshotter-extra-create-metadata=true !--extra-create"},
		{"csi-provisioner --feature-gates=VolumeAttributesClass=False, --feature-gates=Topology=1; csi-resizer", "--feature-gates=Topology=true,VolumeAttributesClass=false --resizer-feature-gates=VolumeAttributesClass=true"},
		{"csi-snapshotter --enable-volume-group-snapshots=false", "--feature-gates=CSIVolumeGroupSnapshot=false"},
		{"csi-provisioner:v4.0.1 --feature-gates=HonorPVReclaimPolicy=true", "HonorPVReclaimPolicy=true,Topology=false"},
		{"csi-provisioner:v5.0.0-build.2", "!Topology"},
		{"ose-csi-external-provisioner-rhel9:v4.19", "--provisioner-timeout !Topology"},
		{"csi-provisioner --capacity-ownerref-level -1 --log_dir=/tmp", "--capacity-ownerref-level=-1 !log"},
		{"csi-attacher --timeout=$(FROM_A_CONFIGMAP)", "--attacher-timeout=$(FROM_A_CONFIGMAP)"},
		{"csi-attacher --kube-api-qps=20; csi-resizer --kube-api-qps=0.5; csi-snapshotter", "--kube-api-qps=25.5"},
		{"csi-attacher; csi-resizer --leader-election-lease-duration=2m", "--leader-election-lease-duration=2m"},
		{"csi-attacher --http-endpoint=localhost:8202 --metrics-path=/m", "--http-endpoint=localhost:8202 --metrics-path=/m !Probe"},
		{"csi-attacher --http-endpoint=$(POD_IP):8202", "--http-endpoint=$(POD_IP):8202 readinessProbe"},
	} {
		t.Run(c.containers, func(t *testing.T) { wantWords(t, inject(t, driverWith(c.containers)), strings.Fields(c.want)...) })
	}
}

func TestEachTranslatedFlagExists(t *testing.T) {
	fs := pflag.NewFlagSet("ha-sidecar", pflag.ContinueOnError)
	app.NewOptions().AddFlags(fs)
	var written []string
	for _, c := range replacing {
		written = slices.AppendSeq(written, maps.Values(translatedNames(c)))
	}
	for name, others := range replacedByUserFlag() {
		written = append(append(written, name), others...)
	}
	for name := range processFlags {
		written = append(written, name)
	}
	if unknown := slices.DeleteFunc(written, func(name string) bool { return fs.Lookup(name) != nil }); len(unknown) > 0 {
		t.Errorf("ha-sidecar lacks %q", unknown)
	}
}

// A controller whose upstream sidecar stays would wait for its Lease, and keep all others from running.
func TestNoControllerRunsBesideItsUpstreamSidecar(t *testing.T) {
	const both = "csi-provisioner; csi-attacher"
	twoDrivers := driverWith(both) + csiDriver("b.example.com") + deployment("b", "csi-attacher; driver --name=b.example.com")
	for _, c := range []struct{ input, args, want string }{
		{driverWith(both), "--keep=Provisioner", "attacher,health,failover"},
		{driverWith(both), "--keep=csi-attacher", "provisioner,health,failover"},
		{driverWith(both + " --vendor-flag"), "--keep=external-attacher", "provisioner,health,failover"},
		{driverWith("csi-provisioner"), "", "provisioner,health,failover"},
		{driverWith(both + "; csi-resizer; volume-modifier-for-k8s"), "", "provisioner,attacher,health,failover"},
		{driverWith(both) + deployment("snapshots", "csi-snapshotter"), "", "provisioner,attacher,health,failover"},
		{driverWith(both) + deployment("health", "csi-external-health-monitor-controller"), "", "provisioner,attacher"},
		{deployment("share", "csi-provisioner"), "--driver=a.example.com --attach-required=false", "provisioner,attacher,health,failover"},
		{twoDrivers, "--driver=b.example.com", "attacher,health,failover"},
		{twoDrivers, "--workload=deployment/b", "attacher,health,failover"},
	} {
		wantWords(t, inject(t, c.input, strings.Fields(c.args)...), "--controllers="+c.want+"\n")
	}
}

func TestOldPodsStopFirstWithoutACommonLease(t *testing.T) {
	withNamespace := func(pod *v1.PodSpec) { pod.Containers[0].Env = []v1.EnvVar{fromField("NS", "metadata.namespace")} }
	const stopsFirst = "{maxSurge: 0, maxUnavailable: 100%}"
	for args, want := range map[string]string{
		"":                        stopsFirst,
		"--leader-election=false": stopsFirst,
		"--leader-election --leader-election-namespace=other":   stopsFirst,
		"--leader-election --leader-election-namespace=storage": "!rollingUpdate",
		"--leader-election --leader-election-namespace=$(NS)":   "!rollingUpdate",
	} {
		wantWords(t, inject(t, driverWith("csi-attacher "+args, withNamespace)), want, "!--leader-election")
	}
}

func TestNewHostPortDoesNotBlockARollout(t *testing.T) {
	wantWords(t, inject(t, driverWith("csi-attacher --leader-election", func(pod *v1.PodSpec) { pod.HostNetwork = true })), "{maxUnavailable: 1}")
}

func TestNewPortIsNoneThatTheDriverUses(t *testing.T) {
	args := workloadsOf(t, inject(t, driverWith("csi-attacher")))[0].Spec.Template.Spec.Containers[0].Args
	usual, err := parseFlags(args)
	must(t, err)
	wantWords(t, inject(t, driverWith("csi-attacher; driver --listen="+usual.endpoint())), "!--http-endpoint="+usual.endpoint())
}

func TestPoliciesAreOffIfTheDriverMayWriteMore(t *testing.T) {
	for old, changed := range map[string]string{
		"[nodes, secrets], verbs: [get,":      "[nodes, secrets], verbs: [patch,",
		"resources: [persistentvolumes]":      "resources: ['*']",
		"kind: ClusterRole, name: disk-":      "kind: ClusterRole, name: other-",
		"serviceAccountName: disk-controller": "serviceAccountName: default",
		"# The driver itself.":                "- {name: syncer, image: syncer}",
	} {
		values, report, _ := run(strings.Replace(fixture(t, "chart"), old, changed, 1), "-o=values")
		wantWords(t, values+report, "driverWrites: true", "policies stay off, because")
	}
}

func TestOnlyTheNamedDriverOfAPodIsChanged(t *testing.T) {
	const registrar = "registrar --kubelet-registration-path=/kubelet/plugins/"
	input := deployment("controller", "a-csi-provisioner --csi-address=/run/csi/a.io/socket; a-csi-attacher --csi-address=/run/csi/a.io/socket;"+
		"b-csi-provisioner --csi-address=/run/csi/b.io/socket") + deployment("node", registrar+"a.io/socket;"+registrar+"b.io/socket")
	output := inject(t, input, "--driver=b.io", "--attach-required=false", "--mode=enforce")
	wantWords(t, output, "a-csi-provisioner", "a-csi-attacher", "!b-csi-provisioner", "--csi-address=/run/csi/b.io/socket")
	wantWords(t, inject(t, output, "-o=values"), "name: b.io", "driverSocket: /kubelet/plugins/b.io/socket")
}

func TestUsersFlagWinsOverThoseOfTheSidecars(t *testing.T) {
	input := driverWith("csi-provisioner --timeout=20m; csi-attacher --default-fstype=ext4; csi-resizer")
	for _, manifests := range []string{input, inject(t, input)} {
		output := inject(t, manifests, "--arg=--timeout=5m", "--arg=--resizer-timeout=1m", "--arg=--default-fstype=xfs")
		wantWords(t, output, "--timeout=5m", "--resizer-timeout=1m", "!--provisioner-timeout", "!--attacher-timeout", "!ext4")
	}
}

func TestUsersResizerTimeoutIsNotOverridden(t *testing.T) {
	input := driverWith("csi-resizer")
	for _, arg := range []string{"--modify-timeout=5m", "--resize-timeout=5m"} {
		for _, manifests := range []string{input, inject(t, input)} {
			wantWords(t, inject(t, manifests, "--arg="+arg), arg, "!--resizer-timeout")
		}
	}
}
