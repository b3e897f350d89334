//go:build integration

package chart

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

const powerSecret = "cluster.power.secretName=bmc"

// cluster returns the values that ha-sidecar cluster requires, and the given ones.
func cluster(values ...string) []string {
	return append([]string{"image=ha-sidecar"}, values...)
}

// clusterPods returns the pods of the Deployment and of the node monitor.
func clusterPods(t *testing.T, values ...string) (controller, monitor v1.PodSpec) {
	t.Helper()
	objects := render(t, path(t), cluster(values...)...)
	var deployment appsv1.Deployment
	var set appsv1.DaemonSet
	read(t, objects, "Deployment", &deployment)
	read(t, objects, "DaemonSet", &set)
	return deployment.Spec.Template.Spec, set.Spec.Template.Spec
}

func TestClusterNeedsOnlyTheImage(t *testing.T) {
	t.Parallel()
	pod, monitor := clusterPods(t)
	if len(pod.InitContainers) != 0 || len(pod.Containers) != 1 || len(pod.Volumes) != 0 {
		t.Fatalf("the Pod has a driver or a socket: %+v", pod)
	}
	c := container(t, pod, "ha-sidecar")
	if want := []string{"cluster", "--http-endpoint=:8080", "--failover-mode=observe"}; !slices.Equal(c.Args[:3], want) {
		t.Errorf("the arguments are %v, want %v first", c.Args, want)
	}
	if e := c.Env[0]; e.Name != "NODE_NAME" || e.ValueFrom.FieldRef.FieldPath != "spec.nodeName" {
		t.Errorf("the environment is %v: a leader must know its own node", c.Env)
	}
	if args := monitor.Containers[0].Args; !slices.Contains(args, "--all-drivers") {
		t.Errorf("the node monitor has the arguments %v", args)
	}
}

func TestClusterNodeMonitorMayChangeOnlyItsReport(t *testing.T) {
	t.Parallel()
	out, err := template(t, path(t), cluster()...)
	must(t, err)
	if want := "variables.after.all(k, k == '" + volume.NodeReportKey("cluster") + "' ||"; !strings.Contains(out, want) {
		t.Errorf("%q is not in\n%s", want, out)
	}
}

// The kubelet updates a Secret's files only in a mount without subPath.
func TestPowerSecretIsADirectoryOfTheDeploymentAlone(t *testing.T) {
	t.Parallel()
	pod, monitor := clusterPods(t, powerSecret, `volumes=[{"name":"agent","configMap":{"name":"agent"}}]`, `cluster.volumeMounts=[{"name":"agent","mountPath":"/agent"}]`)
	c := container(t, pod, "ha-sidecar")
	want := []v1.VolumeMount{{Name: "ha-sidecar-power", MountPath: "/etc/ha-sidecar/power", ReadOnly: true}, {Name: "agent", MountPath: "/agent"}}
	if diff := cmp.Diff(want, c.VolumeMounts); diff != "" {
		t.Errorf("mounts (-want +got):\n%s", diff)
	}
	if len(pod.Volumes) != 2 || pod.Volumes[0].Secret.SecretName != "bmc" || !slices.Contains(c.Args, "--power-config=/etc/ha-sidecar/power/power.yaml") {
		t.Errorf("the volumes are %v, and the arguments %v", pod.Volumes, c.Args)
	}
	if slices.ContainsFunc(monitor.Volumes, func(v v1.Volume) bool { return v.HostPath == nil }) {
		t.Errorf("every node gets the volumes %v", monitor.Volumes)
	}
}

func TestPowerImageIsForTheDeploymentAlone(t *testing.T) {
	t.Parallel()
	const plain, agents = "ha-sidecar:" + appVersion, "agents:" + appVersion
	for values, want := range map[string][2]string{
		powerSecret:                             {plain, plain},
		"cluster.power.image.repository=agents": {agents, plain},
		"cluster.power.image.tag=agents":        {"ha-sidecar:agents", plain},
		"cluster.power.image.digest=" + digest:  {"ha-sidecar@" + digest, plain},
		"sidecar.image.digest=" + digest:        {"ha-sidecar@" + digest, "ha-sidecar@" + digest},

		"cluster.power.image.repository=agents,sidecar.image.tag=v2":           {"agents:v2", "ha-sidecar:v2"},
		"cluster.power.image.repository=agents,sidecar.image.digest=" + digest: {agents, "ha-sidecar@" + digest},

		"cluster.power.image.repository=agents:v3,image=ha:v2": {"agents:v3", "ha:v2"},
		"cluster.power.image.repository=agents,image=ha:v2":    {"agents:v2", "ha:v2"},
		"cluster.power.image.tag=agents,image=ha@" + digest:    {"ha:agents", "ha@" + digest},
	} {
		pod, monitor := clusterPods(t, values)
		if got := [2]string{pod.Containers[0].Image, monitor.Containers[0].Image}; got != want {
			t.Errorf("with %s, the Deployment and the node monitor have the images %v, want %v", values, got, want)
		}
	}
}

// The program exits with 2 for its arguments, and with 1 for the kubeconfig that it reads after them.
func TestProgramAcceptsTheFlagsOfTheCluster(t *testing.T) {
	t.Parallel()
	program, err := rig.Program("ha-sidecar")
	must(t, err)
	dir := t.TempDir()
	devices := "devices: [{node: n1, agent: /bin/true, parameters: {plug: n1}}]\n"
	must(t, os.WriteFile(filepath.Join(dir, "power.yaml"), []byte(devices), 0o600))
	kubeconfig := filepath.Join(dir, "no-kubeconfig")
	kubelet := strings.NewReplacer("/etc/ha-sidecar/power", dir, "$(POD_IP)", "127.0.0.1", ":8080", ":0", ":8081", ":0")
	for _, values := range [][]string{
		nil,
		{"failover.mode=off", "nodeMonitor.enabled=true", powerSecret},
		{"failover.mode=enforce", powerSecret, "cluster.drivers={a.example.com, B.example.com}", "failover.scope=opt-in", "failover.trustShutdownTaint=never"},
	} {
		pod, monitor := clusterPods(t, append(values, "listenOnPodIP=true", "nodeMonitor.kubeletDir="+dir)...)
		for _, c := range slices.Concat(pod.Containers, monitor.Containers) {
			cmd := exec.CommandContext(rig.Context(t, time.Minute), program)
			for _, arg := range append(c.Args, "--kubeconfig="+kubeconfig) {
				cmd.Args = append(cmd.Args, kubelet.Replace(arg))
			}
			for _, e := range c.Env {
				cmd.Env = append(cmd.Env, e.Name+"=example")
			}
			if out, err := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != 1 || !bytes.Contains(out, []byte(kubeconfig)) {
				t.Errorf("%v: %v: %s", cmd.Args, err, out)
			}
		}
	}
}

// otherValues are valid values for those where the type does not suggest one.
var otherValues = map[string]any{
	"digest": "sha256:" + strings.Repeat("0", 64), "pullPolicy": "Never", "controllers": []string{"health"}, "socketDir": "/x", "kubeletDir": "/x",
	"mode": "enforce", "scope": "opt-in", "fence": "detach", "nodeFailure": "lease", "trustShutdownTaint": "never", "maxFailingNodes": "10%", "maxSilentNodes": "49%",
	"legacyAbnormal": "failover", "dnsPolicy": "Default", "priorityClassName": "x", "runAsUser": 1, "capacityOwnerLevel": 1, "enabled": false,
	"finishMoves": true, "admissionPolicy": false, "openshift": true, "cleanupJob": true,
	"command": []string{"x"}, "args": []string{"x"}, "extraArgs": []string{"x"}, "drivers": []string{"x"}, "fenceAddresses": []string{"InternalIP"}, "secretNamespaces": []string{"x"},
}

// changes returns, by dotted name, another value for each one below value.
func changes(name string, value any, into map[string]any) {
	other, ok := otherValues[name[strings.LastIndex(name, ".")+1:]]
	switch value := value.(type) {
	case map[string]any:
		for key, v := range value {
			changes(strings.TrimPrefix(name+"."+key, "."), v, into)
		}
		if len(value) == 0 {
			into[name] = map[string]string{"x": "x"}
		}
		return
	case bool:
		into[name] = !value
	case int64:
		into[name] = value + 1
	case string:
		into[name] = "x"
		if d, err := time.ParseDuration(value); err == nil {
			into[name] = (d + time.Second).String()
		}
	case []any:
		into[name] = []any{map[string]string{"name": "x", "mountPath": "/x"}}
	}
	if ok && into[name] != true {
		into[name] = other
	}
}

// A value that is added for the sidecar fails here until the cluster uses or refuses it.
func TestClusterUsesOrRefusesEveryValue(t *testing.T) {
	t.Parallel()
	content, err := os.ReadFile(filepath.Join(path(t), "values.yaml"))
	must(t, err)
	var values map[string]any
	must(t, yaml.Unmarshal(content, &values))
	// Most of these count only together with another, so monitoring_test.go sets them.
	delete(values, "monitoring")
	all := map[string]any{}
	changes("", values, all)
	// These two are set already, and --set wins over --set-json.
	delete(all, "cluster.enabled")
	delete(all, "image")
	if len(all) < 100 {
		t.Fatalf("only these values were found: %v", all)
	}
	unchanged, err := template(t, path(t), cluster()...)
	must(t, err)
	for name, value := range all {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			text, err := json.Marshal(value)
			must(t, err)
			// A dot in the last key is part of a label.
			set := fmt.Sprintf("%s=%s", strings.Replace(name, "kubernetes.io", `kubernetes\.io`, 1), text)
			out, err := helm(t, "template", "csi", path(t), "--namespace=csi-example", "--set", strings.Join(cluster("cluster.enabled=true"), ","), "--set-json", set)
			// A security context is refused as a whole.
			whole, _, _ := strings.Cut(name, "ecurityContext.")
			if out == unchanged || err != nil && !strings.Contains(out, whole) {
				t.Errorf("%s has no effect, and is not refused by name: %.300s", set, out)
			}
		})
	}
}

// Helm removes the defaults of a section that is left blank.
func TestBlankSectionsRenderLikeTheirDefaults(t *testing.T) {
	t.Parallel()
	old := t.TempDir()
	must(t, os.CopyFS(old, os.DirFS(path(t))))
	file := filepath.Join(old, "values.yaml")
	content, err := os.ReadFile(file)
	must(t, err)
	var values map[string]any
	must(t, yaml.Unmarshal(content, &values))
	for _, name := range []string{"cluster", "monitoring", "podLabels", "initContainers", "fullnameOverride"} {
		delete(values, name)
	}
	content, err = json.Marshal(values)
	must(t, err)
	must(t, os.WriteFile(file, content, 0o600))
	for _, values := range [][]string{with(), with("nodeMonitor.enabled=true"), perNode(), cluster(), cluster(powerSecret)} {
		if diff := cmp.Diff(render(t, path(t), values...), render(t, old, values...)); diff != "" {
			t.Errorf("with %v (-current values +old values):\n%s", values, diff)
		}
	}
}

func TestClusterNotesWarnOfWhatCannotWork(t *testing.T) {
	t.Parallel()
	warnings := []string{"cluster.power.image", "a single replica", "without the node monitor", "podSecurityContext=null"}
	for values, want := range map[string][]string{
		"replicas=1": warnings[1:2],
		powerSecret:  nil, // the built-in agents are in the ordinary image
		powerSecret + ",nodeMonitor.enabled=false":       warnings[2:3],
		powerSecret + ",openshift=true,hostNetwork=true": warnings[3:],
	} {
		out, err := helm(t, "install", "csi", path(t), "--dry-run=client", "--set", strings.Join(cluster(values), ","))
		_, notes, _ := strings.Cut(out, "\nNOTES:\n")
		got := slices.DeleteFunc(slices.Clone(warnings), func(w string) bool { return !strings.Contains(notes, w) })
		if err != nil || !slices.Equal(got, want) || !strings.HasPrefix(notes, "ha-sidecar covers all CSI drivers") {
			t.Errorf("with %s: %v; the notes have %q, want %q:\n%s", values, err, got, want, notes)
		}
	}
}

func TestClusterNotesLeadToTheNextStep(t *testing.T) {
	t.Parallel()
	for _, values := range []string{"cluster.fences.fast=detach", "replicas=1,failover.requireProof=false", powerSecret + ",failover.mode=enforce"} {
		out, err := helm(t, "install", "csi", path(t), "--dry-run=client", "--set", strings.Join(cluster(values), ","))
		if err != nil || !strings.HasSuffix(strings.TrimSpace(out), "\nNext: kubectl ha-sidecar status -A") {
			_, notes, _ := strings.Cut(out, "\nNOTES:\n")
			t.Errorf("with %s: %v; the notes are:\n%s", values, err, notes)
		}
	}
}

func TestValuesOfTheClusterFitTheFirstScreen(t *testing.T) {
	t.Parallel()
	const screen = 40
	content, err := os.ReadFile(filepath.Join(path(t), "values.yaml"))
	must(t, err)
	var values map[string]any
	must(t, yaml.Unmarshal([]byte(strings.Join(strings.Split(string(content), "\n")[:screen], "\n")), &values))
	first := map[string]any{}
	changes("", values, first)
	for _, name := range []string{"cluster.enabled", "cluster.fences", "cluster.power.secretName", "image", "failover.mode", "openshift", "priorityClassName"} {
		if first[name] == nil {
			t.Errorf("%s is not in the first %d lines", name, screen)
		}
	}
}

func TestReconnectTimeoutCanBeZero(t *testing.T) {
	t.Parallel()
	for _, value := range []string{"0", "0s", "2m"} {
		pod, _ := clusterPods(t, "failover.reconnectTimeout="+value)
		if args := container(t, pod, "ha-sidecar").Args; !slices.Contains(args, "--reconnect-timeout="+value) {
			t.Errorf("%s gives %v", value, args)
		}
	}
	if out, err := template(t, path(t), cluster("failover.reconnectTimeout=60")...); err == nil || !strings.Contains(out, "is no duration") {
		t.Errorf("a number without a unit gives %v: %s", err, out)
	}
}
