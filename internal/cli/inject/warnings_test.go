package inject

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func reportOf(t *testing.T, input string, args ...string) string {
	t.Helper()
	_, report, code := run(input, args...)
	if code != 0 {
		t.Fatalf("inject %q exits with %d: %s", args, code, report)
	}
	return report
}

func TestOnlyEnforceRestartsTheNodePlugin(t *testing.T) {
	const warning = "The node plugin in DaemonSet disk-node restarts on every node"
	original := fixture(t, "chart")
	plugin := workloadsOf(t, original)[1]

	for _, mode := range []string{"", "off", "observe"} {
		if diff := cmp.Diff(plugin, workloadsOf(t, inject(t, original, "--mode="+mode))[1]); diff != "" {
			t.Errorf("--mode=%s changes the node plugin:\n%s", mode, diff)
		}
		wantWords(t, reportOf(t, original, "--mode="+mode), "!"+warning)
	}

	for _, input := range []string{original, inject(t, original)} {
		enforced := workloadsOf(t, inject(t, input, "--mode=enforce"))[1]
		if len(enforced.Spec.Template.Spec.Tolerations) != 1 {
			t.Errorf("with enforce, the node plugin tolerates %v", enforced.Spec.Template.Spec.Tolerations)
		}
		wantWords(t, reportOf(t, input, "--mode=enforce", "-o=values"), warning, "FUSE")
	}
}

const acceptDeletion = "--arg=--feature-gates=HonorPVReclaimPolicy=true"

func TestProvisionerThatKeepsDataIsReplacedOnlyOnRequest(t *testing.T) {
	const refusal, finalizer = "keeps the data if a PersistentVolume is deleted before its claim", "never removes the finalizer"
	for _, image := range []string{"csi-provisioner:v2.2.2", "csi-provisioner:v3.6.0", "csi-provisioner:v4.0.1"} {
		for _, output := range []string{"-o=values", "-o=include", "--mode=observe"} {
			manifests, report, code := run(driverWith(image), output)
			if code == 0 || manifests != "" {
				t.Errorf("%s with %s is replaced", image, output)
			}
			wantWords(t, report, refusal, acceptDeletion, "--keep=")
		}
	}

	wantWords(t, reportOf(t, driverWith("csi-provisioner:v2.2.2"), acceptDeletion), finalizer)
	wantWords(t, reportOf(t, driverWith("csi-provisioner:v4.0.1"), acceptDeletion), "!"+finalizer)
	inject(t, driverWith("csi-provisioner:v4.0.1 --feature-gates=HonorPVReclaimPolicy=true"))
	inject(t, driverWith("csi-provisioner:v4.0.1; csi-attacher"), "--keep=provisioner")
	inject(t, driverWith("csi-provisioner:v5.0.0"))
}

func TestRequireProofIsKeptAndReachesTheValues(t *testing.T) {
	const risk, refusal = "lets two nodes write to one volume", "used only once it has passed its test"
	original := fixture(t, "chart")
	wantWords(t, inject(t, original, "--fence=detach"), "--require-proof=true")
	wantWords(t, inject(t, original, "--fence=detach", "-o=values"), "requireProof: true")
	wantWords(t, reportOf(t, original, "--fence=detach"), refusal, "!"+risk)

	for arg, want := range map[string]string{"--require-proof": "true", "--require-proof=true": "true", "--require-proof=false": "false", "--require_proof=false": "false"} {
		first := inject(t, original, "--fence=detach", "--arg="+arg)
		wantWords(t, inject(t, first, "--mode=enforce"), "--require-proof="+want)
		wantWords(t, inject(t, first, "-o=values"), "requireProof: "+want)
	}

	untested := inject(t, original, "--fence=detach", "--arg=--require-proof=false")
	wantWords(t, reportOf(t, untested), risk, "!"+refusal)
	wantWords(t, inject(t, untested, "--arg=--require-proof"), "--require-proof=true", "!--require-proof=false")

	_, report, _ := run(original, "-o=include", "--arg=--require-proof=false")
	wantWords(t, report, "takes no --require-proof")
}

func TestNewImageGetsTheSafeFlagsThatTheContainerLacks(t *testing.T) {
	first := inject(t, fixture(t, "chart"), "--arg=--trust-shutdown-taint=never")
	lacking := strings.ReplaceAll(first, "--require-proof=true", "--hold-off=20s")

	wantWords(t, inject(t, lacking), "!--require-proof")
	wantWords(t, inject(t, lacking, "--image=ha-sidecar:next"), "--require-proof=true", "--trust-shutdown-taint=never", "!--trust-shutdown-taint=auto")
}

func TestIncludeLeavesTheSafeFlagsToTheValues(t *testing.T) {
	include := inject(t, fixture(t, "chart"), "-o=include")
	for name := range safeFlags {
		wantWords(t, include, "!--"+name)
	}
}

func TestSecondReplicaIsAdvisedOnlyWithAnElection(t *testing.T) {
	const elected = "csi-attacher --leader-election"
	for _, c := range []struct{ input, args, want string }{
		{driverWith(elected), "", "Run two"},
		{driverWith("csi-attacher"), "", "!Run two"},
		{driverWith(elected + "; csi-resizer"), "--keep=resizer", "run csi-resizer without --leader-election"},
		{inject(t, driverWith("csi-attacher")), "--mode=enforce", "!Run two"},
		{csiDriver("csi.trident.netapp.io") + deployment("controller", elected), "", "allows no second one"},
		{csiDriver("csi.hpe.com") + deployment("controller", "csi-attacher"), "", "set replicas=2 (which turns leader election on"},
		{csiDriver("cinder.csi.openstack.org") + deployment("controller", elected), "", "podAntiAffinity in csi.plugin.controllerPlugin.affinity"},
	} {
		wantWords(t, reportOf(t, c.input, strings.Fields(c.args)...), c.want)
	}
}

func TestWhatIsUselessForADriverIsSaid(t *testing.T) {
	controller := deployment("controller", "csi-attacher")
	for _, c := range []struct{ input, args, want string }{
		{controller, "--driver=a.example.com --mode=enforce", "no pod moves without one"},
		{driverWith("csi-attacher"), "--mode=enforce", "!Warnings"},
		{inject(t, driverWith("csi-attacher"), "--mode=enforce"), "-o=values", "A post-renderer keeps no flag"},
		{csiDriver("topolvm.io") + controller, "", "so no pod can move"},
		{csiDriver("driver.longhorn.io") + controller, "", "node-down-pod-deletion-policy"},
		{csiDriver("ebs.csi.aws.com") + controller, "--fence=detach", "moves no pod off a machine that still runs"},
		{driverWith("csi-attacher; addons --csi-addons-address=/run/csi/addons"), "--fence=network", "needs --arg=--csi-addons-address"},
		{driverWith("csi-attacher"), "--arg=--drain-timeout=1m", "kills the pod after 30s"},
	} {
		wantWords(t, reportOf(t, c.input, strings.Fields(c.args)...), c.want)
	}
}

func TestDetachThatRevokesNothingGetsAWarning(t *testing.T) {
	for _, driver := range []string{"rbd.csi.ceph.com", "driver.longhorn.io", "org.democratic-csi.iscsi"} {
		for _, flag := range []string{"--fence=detach", "--arg=--fence=Detach"} {
			wantWords(t, reportOf(t, csiDriver(driver)+deployment("controller", "csi-attacher"), flag), "will not use --fence")
		}
	}
}
