package inject

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
)

var rewrite = flag.Bool("rewrite", false, "update the golden files")

func TestReportValuesAndManifests(t *testing.T) {
	for _, name := range fixtures {
		values, report, _ := run(fixture(t, name), "-o=values")
		got, file := strings.Join([]string{report, values, inject(t, fixture(t, name))}, "\n"), "testdata/"+name+".golden"
		if *rewrite {
			must(t, os.WriteFile(file, []byte(got), 0o644))
		}
		if diff := cmp.Diff(contentOf(t, file), got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", file, diff)
		}
	}
}

func TestSecondRunChangesNothing(t *testing.T) {
	for _, name := range fixtures {
		args := []string{"--arg=--feature-gates=Topology=true", "--keep=resizer"}
		once := inject(t, fixture(t, name), args...)
		for _, again := range [][]string{args, {"--image="}} {
			if diff := cmp.Diff(once, inject(t, once, again...)); diff != "" {
				t.Errorf("%s with %q:\n%s", name, again, diff)
			}
		}
		if diff := cmp.Diff(inject(t, fixture(t, name), append(args, "-o=values")...), inject(t, once, "-o=values")); diff != "" {
			t.Errorf("the values of %s:\n%s", name, diff)
		}
	}
}

func TestEnforceGivesTheSameFromOriginalAndInjectedManifests(t *testing.T) {
	original := fixture(t, "chart")
	for output, want := range map[string]string{outputManifests: "--failover-mode=enforce", outputValues: "mode: enforce"} {
		args := []string{"--failover-mode= Enforce", "--fence=detach", "--image=ha-sidecar:2.0", "-o=" + output}
		direct := inject(t, original, args...)
		wantWords(t, direct, want, "detach", "2.0")
		if diff := cmp.Diff(direct, inject(t, inject(t, original), args...)); diff != "" {
			t.Errorf("the %s differ:\n%s", output, diff)
		}
	}
}

func TestRefusalNamesItsCauseAndPrintsNothing(t *testing.T) {
	attacher, two := driverWith("csi-attacher"), "csi-attacher; csi-resizer"
	inShell := func(pod *v1.PodSpec) { pod.Containers[0].Command = []string{"/bin/sh", "-c"} }
	otherVolume := func(pod *v1.PodSpec) { pod.Containers[1].VolumeMounts[0].Name = "other" }
	twoProxies := func(pod *v1.PodSpec) {
		pod.Containers[0].Env, pod.Containers[1].Env = []v1.EnvVar{{Name: "PROXY", Value: "a"}}, []v1.EnvVar{{Name: "PROXY", Value: "b"}}
	}
	for _, c := range []struct{ input, args, want string }{
		{"", "", "no Deployment, StatefulSet or DaemonSet with csi-provisioner"},
		{driverWith("volume-group-provisioner --csi-address=/run/csi/socket; snapshot-controller"), "", "no Deployment"},
		{"a: 1\n---\nb: [\n", "", "line 3 of the input"},
		{attacher + "---\nsome text\n", "", "no apiVersion and kind"},
		{driverWith("csi-attacher --vendor-flag=1"), "", "--vendor-flag, which ha-sidecar's attacher does not know; change that, or leave the container in the pod with --keep=csi-attacher"},
		{driverWith("csi-attacher --failover-mode=enforce"), "", "--failover-mode"},
		{driverWith("csi-attacher --feature-gates=Vendor=true"), "", "Vendor is unknown"},
		{driverWith("csi-attacher --timeout=60"), "", `"60"`},
		{driverWith("csi-attacher --leader-election false"), "", "two arguments"},
		{driverWith("csi-attacher -v=2 stray"), "", `"stray"`},
		{driverWith("csi-attacher --logging-format=xml"), "", "xml"},
		{driverWith("csi-provisioner --volume-name-uuid-length=4"), "", "use 8 to 32"},
		{driverWith("csi-attacher --csi-address=$(ADDRESS)"), "", "not in the manifests"},
		{driverWith("csi-attacher --csi-address=tcp://localhost:1"), "", "no volume with a unix socket"},
		{driverWith("csi-attacher", inShell), "", `runs "/bin/sh"`},
		{driverWith(two, otherVolume), "", "--keep=csi-resizer (socket other/socket); --keep=csi-attacher (socket socket/socket)"},
		{driverWith(two, twoProxies), "", "variable PROXY"},
		{driverWith(two + " --kubeconfig=/guest"), "", "has --kubeconfig"},
		{driverWith("csi-attacher --leader-election-labels=a:b; csi-resizer --leader-election-labels=a:c"), "", "--arg=--leader-election-labels=VALUE"},
		{driverWith("csi-attacher; external-attacher"), "", "second attacher"},
		{driverWith("csi-attacher; ha-sidecar"), "", "both ha-sidecar and csi-attacher"},
		{deployment("controller", "csi-attacher"), "", "set --driver"},
		{attacher + csiDriver("b.example.com"), "", "several CSIDrivers"},
		{attacher + deployment("other", "csi-provisioner"), "", "Deployment controller, Deployment other"},
		{attacher, "--driver=b.example.com", "which has a.example.com"},
		{attacher, "--workload=other", "choose from Deployment controller"},
		{attacher, "-n=other", "is in namespace storage"},
		{attacher, "--keep=attacher", "nothing is replaced"},
		{attacher, "--keep=resizr", "names none of its sidecars"},
		{driverWith("csi-provisioner:v3.6.0 --node-deployment"), "", "only with topology"},
		{attacher, "-o=include --mode=enforce", "takes no --mode"},
		{attacher, "--mode=on", "use off, observe or enforce"},
		{fixture(t, "share"), "--fence=detach", "attachRequired: false"},
		{inject(t, attacher) + csiDriver("b.example.com"), "--driver=b.example.com", "ha-sidecar for a.example.com already"},
		{driverWith("csi-attacher; driver --name=a.example.com") + csiDriver("b.example.com"), "--driver=b.example.com", "seems to run a.example.com"},
		{attacher, "--image=", "set --image"},
		{attacher, "--image=ha-sidecar", "add a tag"},
		{attacher, "--arg=--no-such-flag", "--no-such-flag"},
		{attacher, "--arg=--controllers=health", "--keep"},
		{attacher, "testdata", "is a directory"},
		{driverWith(two), "--keep=attacher --mode=enforce", "does not replace the driver's attacher"},
		{inject(t, attacher), "-o=kustomize", "has ha-sidecar already"},
		{inject(t, attacher), "--keep=attacher", "replaced that sidecar already"},
	} {
		t.Run(c.want, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "values.yaml")
			stdout, stderr, code := run(c.input, append(strings.Fields(c.args), "--values="+file)...)
			wantWords(t, stderr, c.want)
			if _, err := os.Stat(file); code == 0 || stdout != "" || err == nil {
				t.Errorf("exit code %d, the values file: %v, output:\n%s", code, err, stdout)
			}
		})
	}
}

func TestOnlyItsOwnValuesFileIsOverwritten(t *testing.T) {
	input, file := driverWith("csi-attacher"), filepath.Join(t.TempDir(), "values.yaml")
	inject(t, input, "--values="+file)
	inject(t, input, "--values="+file, "--mode=enforce")
	wantWords(t, contentOf(t, file), "mode: enforce")
	must(t, os.WriteFile(file, []byte("mine: true\n"), 0o600))
	if stdout, _, code := run(input, "--values="+file); code == 0 || stdout != "" || contentOf(t, file) != "mine: true\n" {
		t.Errorf("exit code %d, and the user's file has %q", code, contentOf(t, file))
	}
}
