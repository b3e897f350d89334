//go:build integration

package chart

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	gocmp "github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
)

const (
	parentSettings = `"root" $ "driver" "csi.example.com" "account" (print .Release.Name "-controller") "socket" "sockets/csi.sock"`
	parentArgs     = ` "args" (list "--controllers=provisioner,attacher,health,failover" "--provisioner-timeout=1m")`
)

var switchedOn = []string{"haSidecar.enabled=true", "haSidecar.sidecar.image.repository=ha-sidecar"}

// includeWith returns the lines of a driver's chart that passes these arguments.
func includeWith(arguments string) string {
	return `{{- if .Values.haSidecar.enabled }}
{{- include "ha-sidecar.sidecar" (dict ` + arguments + `) | nindent 8 }}
{{- else }}
        - name: upstream
{{- end }}
{{- include "ha-sidecar.objects" $ }}
`
}

// chartWithSwitch writes a chart that has no values of its own, and a pod whose containers are these lines.
func chartWithSwitch(t *testing.T, lines string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	must(t, os.CopyFS(filepath.Join(dir, "charts", "ha-sidecar"), os.DirFS(path(t))))
	must(t, os.Mkdir(filepath.Join(dir, "templates"), 0o755))

	const chart = "{apiVersion: v2, name: my-driver, version: 0.0.1, dependencies: [{name: ha-sidecar, alias: haSidecar, version: '>=0.2.0'}]}"
	must(t, os.WriteFile(filepath.Join(dir, "Chart.yaml"), []byte(chart), 0o600))
	must(t, os.WriteFile(filepath.Join(dir, "templates", "pod.yaml"), []byte("kind: Pod\nmetadata: {name: controller}\nspec:\n  containers:\n"+lines), 0o600))
	return dir
}

func includedContainer(t *testing.T, lines string, values ...string) v1.Container {
	t.Helper()
	var pod v1.Pod
	read(t, render(t, chartWithSwitch(t, lines), slices.Concat(switchedOn, values)...), "Pod", &pod)
	return container(t, pod.Spec, "ha-sidecar")
}

func TestSubchartRendersNothingWhileItsSwitchIsOff(t *testing.T) {
	t.Parallel()
	chart := chartWithSwitch(t, includeWith(parentSettings+parentArgs))
	for _, values := range [][]string{nil, {"haSidecar.nodeMonitor=null"}, {"haSidecar.enabled=false", "haSidecar.nodeMonitor.enabled=true", "haSidecar." + alertsOn}} {
		if got := kinds(render(t, chart, values...)); !slices.Equal(got, []string{"Pod controller"}) {
			t.Errorf("with %q, the chart renders %q", values, got)
		}
	}
}

func TestParentRendersTheObjectsOfAnInjectedSidecar(t *testing.T) {
	t.Parallel()
	everything := []string{
		"fullnameOverride=ours",
		"sidecar.image.repository=ha-sidecar", "failover.mode=enforce", "failover.fence=network", "rbac.admissionPolicy=true",
		"rbac.secretNamespaces={storage}", "openshift=true", "driver.createCSIDriver=true", alertsOn, "monitoring.dashboard.enabled=true",
		"monitoring.podMonitor.enabled=true", "monitoring.podMonitor.selector.app=controller",
	}
	want := render(t, path(t), append(injectedValues("deployment.imageTest.enabled=false"), everything...)...)

	values := slices.Clone(switchedOn)
	for _, value := range everything {
		values = append(values, "haSidecar."+value)
	}
	got := render(t, chartWithSwitch(t, includeWith(parentSettings+parentArgs)), values...)

	if diff := gocmp.Diff(kinds(want), slices.DeleteFunc(kinds(got), func(name string) bool { return name == "Pod controller" })); diff != "" {
		t.Errorf("(-injected +included):\n%s", diff)
	}
	for _, object := range got {
		text, err := object.MarshalJSON()
		must(t, err)
		if object.GetKind() == "ClusterRoleBinding" && !strings.Contains(object.GetName(), "node-monitor") && !strings.Contains(string(text), `"csi-controller"`) {
			t.Errorf("the parent's account is not in %s", text)
		}
	}
}

func TestAliasMakesValidNames(t *testing.T) {
	t.Parallel()
	ownValues := []string{"haSidecar.deployment.create=false", "haSidecar.driver.name=csi.example.com", "haSidecar.nodeMonitor.enabled=true"}
	for want, objects := range map[string][]string{
		"DaemonSet csi-my-driver-ha-sidecar-node-monitor": kinds(render(t, chartWithSwitch(t, includeWith(parentSettings+parentArgs)), switchedOn...)),
		"DaemonSet csi-ha-sidecar-node-monitor":           kinds(render(t, chartWithSwitch(t, ""), slices.Concat(switchedOn, ownValues)...)),
	} {
		if !slices.Contains(objects, want) {
			t.Errorf("%s is not among %q", want, objects)
		}
	}
}

func TestIncludeFromInjectKeepsTheFlagsOfTheSidecars(t *testing.T) {
	t.Parallel()
	forEachDriver(t, func(t *testing.T, original string) {
		included := includedContainer(t, injected(t, original, "-o=include"))

		var want v1.Container
		for _, w := range workloadsIn(t, injected(t, original)) {
			if i := slices.IndexFunc(w.Spec.Template.Spec.Containers, func(c v1.Container) bool { return c.Name == "ha-sidecar" }); i >= 0 {
				want = w.Spec.Template.Spec.Containers[i]
			}
		}
		if len(want.Args) == 0 {
			t.Fatal("inject has added no container")
		}

		for _, arg := range want.Args {
			isOfChart := strings.HasPrefix(arg, "--csi-address=") || strings.HasPrefix(arg, "--v=")
			isKept := slices.Contains(included.Args, arg) || slices.Contains(included.Args, strings.TrimSuffix(arg, "=true"))
			if !isOfChart && !isKept {
				t.Errorf("%s is not in %q", arg, included.Args)
			}
		}
	})
}

func TestUsersFlagsForEachSidecarWinOverTheParents(t *testing.T) {
	t.Parallel()
	const extra = ` "extraArgs" (dict "provisioner" (list "--timeout" "9s" "--strict-topology") "attacher" (list "--timeout=8s" "--metrics-address=:9001" "--stderrthreshold=0") "resizer" nil)`
	args := includedContainer(t, includeWith(parentSettings+parentArgs+extra), "haSidecar.sidecar.extraArgs={--attacher-timeout=7s}").Args

	got := args[slices.Index(args, "--v=2")+1:]
	if want := []string{"--provisioner-timeout=9s", "--strict-topology", "--attacher-timeout=7s"}; !slices.Equal(got, want) {
		t.Errorf("the flags are %q, want %q", got, want)
	}
}

func TestUsersTimeoutReplacesThatOfEachController(t *testing.T) {
	t.Parallel()
	args := includedContainer(t, includeWith(parentSettings+parentArgs), "haSidecar.sidecar.extraArgs={--timeout=5m}").Args
	if !slices.Contains(args, "--timeout=5m") || slices.Contains(args, "--provisioner-timeout=1m") {
		t.Errorf("the flags are %q", args)
	}
}

func TestWrongIncludeIsRefusedByName(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ lines, want string }{
		{includeWith(parentSettings), `a list as its argument "args"`},
		{includeWith(parentSettings + parentArgs + ` "acount" "a"`), `no argument "acount"`},
		{includeWith(parentSettings + parentArgs + ` "account" .Values.missing`), `a text as its argument "account"`},
		{includeWith(parentSettings + parentArgs + ` "socket" "/csi/csi.sock"`), "the name of the pod's volume"},
		{includeWith(parentSettings + ` "args" (list (printf "--default-fstype=%s" .Values.missing))`), "whose value is missing"},
		{includeWith(parentSettings + ` "args" (list (print "--default-fstype=" .Values.missing))`), "whose value is missing"},
		{includeWith(parentSettings + ` "args" (list "--failover-mode=enforce")`), "set failover.mode instead"},
		{includeWith(parentSettings + ` "args" (list "--require-proof=false")`), "would override the user's failover.requireProof"},
		{`{{- include "ha-sidecar.container" . }}`, "driver.name is required"},
		{`{{- include "ha-sidecar.objects" $ }}` + includeWith(parentSettings+parentArgs), "must come after"},
	} {
		if out, err := template(t, chartWithSwitch(t, c.lines), switchedOn...); err == nil || !strings.Contains(out, c.want) {
			t.Errorf("want an error with %q, got %v: %.400s", c.want, err, out)
		}
	}
}
