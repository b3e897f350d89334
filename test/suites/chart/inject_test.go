//go:build integration

package chart

import (
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	gocmp "github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/csiclienttest"
	"github.com/ha-sidecar/ha-sidecar/test/kit/process"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/testcluster"
)

var manifests = flag.String("manifests", "../../../internal/cli/inject/testdata", "folder with one .yaml file for each driver that inject is tested with")

func forEachDriver(t *testing.T, check func(t *testing.T, original string)) {
	files, err := filepath.Glob(filepath.Join(*manifests, "*.yaml"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no manifests were found: %v", err)
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		must(t, err)
		t.Run(filepath.Base(file), func(t *testing.T) { check(t, string(text)) })
	}
}

// pipe runs a program of bin/ as a filter.
func pipe(t *testing.T, input, program string, args ...string) string {
	t.Helper()
	file, err := rig.Program(program)
	must(t, err)
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), file, args...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(input), &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s %q: %v: %s", program, args, err, &stderr)
	}
	return string(out)
}

func injected(t *testing.T, input string, args ...string) string {
	t.Helper()
	return pipe(t, input, "kubectl-ha_sidecar", append([]string{"inject", "--image=ha-sidecar:test"}, args...)...)
}

// objectsIn returns the objects of some kinds, also from lists.
func objectsIn(t *testing.T, text string, kinds ...string) (found []*unstructured.Unstructured) {
	for _, object := range parse(t, text) {
		found = append(found, object)
		_ = object.EachListItem(func(item runtime.Object) error { // it fails for an object that is no list
			found = append(found, item.(*unstructured.Unstructured))
			return nil
		})
	}
	return slices.DeleteFunc(found, func(object *unstructured.Unstructured) bool { return !slices.Contains(kinds, object.GetKind()) })
}

var workloadKinds = []string{"Deployment", "StatefulSet", "DaemonSet"}

func workloadsIn(t *testing.T, text string) map[string]appsv1.Deployment {
	workloads := map[string]appsv1.Deployment{}
	for _, object := range objectsIn(t, text, workloadKinds...) {
		var w appsv1.Deployment
		must(t, runtime.DefaultUnstructuredConverter.FromUnstructured(object.Object, &w))
		workloads[w.Kind+"/"+w.Name] = w
	}
	return workloads
}

func TestKustomizePatchMakesTheSameChange(t *testing.T) {
	t.Parallel()
	forEachDriver(t, func(t *testing.T, original string) {
		dir := t.TempDir()
		must(t, os.WriteFile(filepath.Join(dir, "driver.yaml"), []byte(original), 0o600))
		must(t, os.WriteFile(filepath.Join(dir, "kustomization.yaml"), []byte("resources: [driver.yaml]\n"+injected(t, original, "-o=kustomize")), 0o600))
		want, got := workloadsIn(t, injected(t, original)), workloadsIn(t, pipe(t, "", "kubernetes/kubectl", "kustomize", dir))
		if diff := gocmp.Diff(want, got, cmpopts.EquateEmpty(), cmpopts.SortSlices(func(a, b v1.Container) bool { return a.Name < b.Name })); diff != "" {
			t.Errorf("(-inject +Kustomize):\n%s", diff)
		}
	})
}

// No driver runs here, and no role of a driver is applied. ha-sidecar runs with the container's flags and with the
// chart's roles alone, beside a stand-in that has the driver's name.
func TestInjectedContainerLeadsWithTheChartsRoles(t *testing.T) {
	cluster, err := testcluster.Start(t.Context(), testcluster.Config{Without: []string{"kube-controller-manager", "kube-scheduler"}})
	must(t, err)
	t.Cleanup(func() { must(t, cluster.Stop()) })
	forEachDriver(t, func(t *testing.T, original string) {
		output := injected(t, original)
		if !strings.Contains(output, "--node-deployment=true") {
			output = injected(t, output, "--mode=enforce")
		}
		var target appsv1.Deployment
		for _, w := range workloadsIn(t, output) {
			if slices.ContainsFunc(w.Spec.Template.Spec.Containers, func(c v1.Container) bool { return c.Name == "ha-sidecar" }) {
				target = w
			}
		}
		pod, namespace := target.Spec.Template.Spec, cmp.Or(target.Namespace, "default")
		account := cmp.Or(pod.ServiceAccountName, pod.DeprecatedServiceAccount)
		admin := []string{"--kubeconfig=" + cluster.Kubeconfig(), "--namespace=" + namespace, "--filename=-"}
		apply := append([]string{"apply", "--server-side"}, admin...)
		pipe(t, fmt.Sprintf(prerequisites, namespace, account), "kubernetes/kubectl", apply...)
		for _, object := range objectsIn(t, output, workloadKinds...) {
			text, err := object.MarshalJSON()
			must(t, err)
			pipe(t, string(text), "kubernetes/kubectl", append(apply, "--dry-run=server")...)
		}
		release := pipe(t, injected(t, output, "-o=values"), "helm", "template", "ha-sidecar", path(t), "--namespace="+namespace, "--values=-")
		pipe(t, release, "kubernetes/kubectl", "create", admin[0], "--filename=-")
		defer pipe(t, release, "kubernetes/kubectl", "delete", admin[0], "--filename=-", "--wait=false")
		kubeconfig, err := cluster.ServiceAccountKubeconfig(t.Context(), namespace, account)
		must(t, err)
		wantLeader(t, objectsIn(t, output, "CSIDriver")[0].GetName(), namespace, append(container(t, pod, "ha-sidecar").Args, "--kubeconfig="+kubeconfig))
	})
}

const prerequisites = `---
{apiVersion: v1, kind: Namespace, metadata: {name: %s}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: %s}}
`

// wantLeader runs ha-sidecar until it is ready, acts, and lacks no permission.
func wantLeader(t *testing.T, driverName, namespace string, args []string) {
	standIn := csiclienttest.New(t)
	standIn.SetName(driverName)
	standIn.SetCapabilities(csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME, csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME)
	standIn.Handle("GetPluginCapabilities", func(context.Context, any) (any, error) {
		response := &csi.GetPluginCapabilitiesResponse{}
		for _, service := range []csi.PluginCapability_Service_Type{csi.PluginCapability_Service_CONTROLLER_SERVICE, csi.PluginCapability_Service_VOLUME_ACCESSIBILITY_CONSTRAINTS} {
			response.Capabilities = append(response.Capabilities, &csi.PluginCapability{Type: &csi.PluginCapability_Service_{Service: &csi.PluginCapability_Service{Type: service}}})
		}
		return response, nil
	})
	standIn.Handle("NodeGetInfo", func(context.Context, any) (any, error) {
		return &csi.NodeGetInfoResponse{NodeId: "node", AccessibleTopology: &csi.Topology{Segments: map[string]string{"node": "node"}}}, nil
	})
	standIn.Start()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	must(t, listener.Close())
	program, err := rig.Program("ha-sidecar")
	must(t, err)
	sidecar, err := process.Start(process.Config{
		Path: program, Args: append(args, "--csi-address="+standIn.Path, "--http-endpoint="+listener.Addr().String()),
		Env: []string{"POD_NAMESPACE=" + namespace, "NODE_NAME=node"},
	})
	must(t, err)
	defer func() { must(t, sidecar.Stop(time.Minute)) }()
	get := func(page string) string {
		response, err := http.Get("http://" + listener.Addr().String() + page)
		if err != nil {
			return err.Error()
		}
		defer response.Body.Close()
		body, _ := io.ReadAll(response.Body)
		return string(body)
	}
	var ready, answer string
	if err := wait.PollUntilContextTimeout(t.Context(), 200*time.Millisecond, 3*time.Minute, true, func(context.Context) (bool, error) {
		ready, answer = get("/readyz"), get(status.Path)
		var report status.Report
		acts := json.Unmarshal([]byte(answer), &report) == nil && report.Instance.Acting
		return acts && ready == "ok\n" && !strings.Contains(answer, status.MissingPermission), sidecar.Err()
	}); err != nil {
		t.Fatalf("%v\n/readyz: %s\nstatus: %s", err, ready, answer)
	}
}

func TestValuesOfInjectAreRefusedInAnotherNamespace(t *testing.T) {
	t.Parallel()
	if out, err := template(t, path(t), with("deployment.namespace=storage")...); err == nil || !strings.Contains(out, "use -n storage") {
		t.Errorf("%v: %.300s", err, out)
	}
}
