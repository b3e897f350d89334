package initcmd

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

const controlPlane = "node-role.kubernetes.io/control-plane"

// world builds a cluster. version, osImage and labels go into each later node.
type world struct {
	version, osImage string
	labels           []string
	objects          []runtime.Object
	// namespace is that of each later database and budget.
	namespace string
	// failures are the answers to the requests for some resources.
	failures map[string]error
}

func add[T runtime.Object](w *world, object T) T {
	w.objects = append(w.objects, object)
	return object
}

func meta(namespace, name string, labels ...string) metav1.ObjectMeta {
	m := metav1.ObjectMeta{Namespace: namespace, Name: name, Labels: map[string]string{}, Annotations: map[string]string{}}
	for _, label := range labels {
		key, value, _ := strings.Cut(label, "=")
		m.Labels[key] = value
	}
	return m
}

func (w *world) node(name, providerID string, labels ...string) *v1.Node {
	return add(w, &v1.Node{
		ObjectMeta: meta("", name, slices.Concat([]string{v1.LabelHostname + "=" + name, v1.LabelOSStable + "=linux"}, w.labels, labels)...),
		Spec:       v1.NodeSpec{ProviderID: providerID},
		Status:     v1.NodeStatus{NodeInfo: v1.NodeSystemInfo{KubeletVersion: w.version, OSImage: w.osImage}},
	})
}

// nodes adds n of them, with their number in place of each #.
func (w *world) nodes(n int, name, providerID string, labels ...string) {
	for i := 1; i <= n; i++ {
		number := strings.NewReplacer("#", fmt.Sprint(i))
		w.node(number.Replace(name), number.Replace(providerID), labels...)
	}
}

func (w *world) class(name, provisioner string) *storagev1.StorageClass {
	return add(w, &storagev1.StorageClass{ObjectMeta: meta("", name), Provisioner: provisioner})
}

func (w *world) driver(name string, attaches bool, classes ...string) {
	add(w, &storagev1.CSIDriver{ObjectMeta: meta("", name), Spec: storagev1.CSIDriverSpec{AttachRequired: &attaches}})
	for _, class := range classes {
		w.class(class, name)
	}
}

func (w *world) pod(namespace, name, node, ownerKind string, labels ...string) *v1.Pod {
	pod := &v1.Pod{ObjectMeta: meta(namespace, name, labels...), Status: v1.PodStatus{Phase: v1.PodRunning}}
	pod.Spec = v1.PodSpec{NodeName: node, Containers: []v1.Container{{Name: "main"}}}
	pod.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: ownerKind, Name: name[:strings.LastIndex(name, "-")], Controller: new(true)}}
	return add(w, pod)
}

// database adds a pod with a volume, which is local if driver is empty, and needs nodes with these labels.
func (w *world) database(name, node, driver string, needs ...string) (*v1.Pod, *v1.PersistentVolume) {
	pod := w.pod(w.namespace, name, node, "StatefulSet", "app="+name)
	pod.Spec.Volumes = []v1.Volume{{Name: "data", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: name}}}}
	add(w, &v1.PersistentVolumeClaim{ObjectMeta: meta(w.namespace, name), Spec: v1.PersistentVolumeClaimSpec{VolumeName: name}})
	pv := add(w, &v1.PersistentVolume{ObjectMeta: meta("", name)})
	pv.Spec.AccessModes = []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce}
	if driver == "" {
		pv.Spec.Local = &v1.LocalVolumeSource{Path: "/data"}
	} else {
		pv.Spec.CSI = &v1.CSIPersistentVolumeSource{Driver: driver, VolumeHandle: name, FSType: "ext4"}
	}
	for key, value := range meta("", "", needs...).Labels {
		term := v1.NodeSelectorTerm{MatchExpressions: []v1.NodeSelectorRequirement{{Key: key, Operator: v1.NodeSelectorOpIn, Values: []string{value}}}}
		pv.Spec.NodeAffinity = &v1.VolumeNodeAffinity{Required: &v1.NodeSelector{NodeSelectorTerms: []v1.NodeSelectorTerm{term}}}
	}
	return pod, pv
}

func (w *world) budget(pod string, allowed int32) {
	add(w, &policyv1.PodDisruptionBudget{
		ObjectMeta: meta(w.namespace, pod),
		Spec:       policyv1.PodDisruptionBudgetSpec{Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": pod}}},
		Status:     policyv1.PodDisruptionBudgetStatus{DisruptionsAllowed: allowed, DesiredHealthy: 1, CurrentHealthy: 1 + allowed},
	})
}

func (w *world) lease(namespace, name, holder string, seconds int32) *coordinationv1.Lease {
	return add(w, &coordinationv1.Lease{ObjectMeta: meta(namespace, name), Spec: coordinationv1.LeaseSpec{
		HolderIdentity: &holder, LeaseDurationSeconds: &seconds, RenewTime: &metav1.MicroTime{Time: time.Now()},
	}})
}

func hostPath(path string) v1.Volume {
	return v1.Volume{Name: "host", VolumeSource: v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{Path: path}}}
}

// serve makes the cluster the current one.
func serve(t *testing.T, build func(*world)) {
	t.Helper()
	t.Setenv("KUBECONFIG", kubeconfigFor(t, apiServerOf(t, build)))
}

// apiServerOf fails the test if the command writes, watches or asks for a Secret.
func apiServerOf(t testing.TB, build func(*world)) http.Handler {
	w := &world{namespace: "shop"}
	build(w)
	api := &fakeapi.Connection{Server: fakeapi.NewWithLog(w.objects...), Intercept: func(r fakeapi.Request, serve func() error) error {
		if !slices.Contains([]string{"LIST", "GET"}, r.Method) || r.Resource == "secrets" {
			t.Errorf("init has sent %s %s", r.Method, r.Resource)
		}
		if err := w.failures[r.Resource]; err != nil {
			return err
		}
		return serve()
	}}
	return http.HandlerFunc(func(out http.ResponseWriter, req *http.Request) {
		resp, err := api.RoundTrip(req)
		if err != nil {
			t.Error(err)
			return
		}
		maps.Copy(out.Header(), resp.Header)
		out.WriteHeader(resp.StatusCode)
		io.Copy(out, resp.Body)
	})
}

// kubeconfigFor starts a server, and returns the path of a kubeconfig that names it.
func kubeconfigFor(t testing.TB, api http.Handler) string {
	t.Helper()
	server := httptest.NewServer(api)
	t.Cleanup(server.Close)

	kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
	const format = "{current-context: c, contexts: [{name: c, context: {cluster: c}}], clusters: [{name: c, cluster: {server: %q}}]}"
	must(t, os.WriteFile(kubeconfig, fmt.Appendf(nil, "---\n"+format, server.URL), 0o600))
	return kubeconfig
}

// run fails unless the command exits with code.
func run(t testing.TB, code int, args ...string) (stdout, stderr string) {
	t.Helper()
	var out, errs strings.Builder
	cmd := New()
	cmd.SilenceErrors, cmd.SilenceUsage = true, true
	cmd.SetOut(&out)
	cmd.SetErr(&errs)
	cmd.SetArgs(append([]string{}, args...))
	if got := statuscmd.Exit(cmd.ExecuteContextC(t.Context())); got != code {
		t.Fatalf("init %q exits with %d, want %d: %s", args, got, code, &errs)
	}
	return out.String(), errs.String()
}

// wantOutput runs init on a cluster, and checks that the output has one text and lacks another. It ignores line breaks.
func wantOutput(t *testing.T, build func(*world), has, lacks string) {
	t.Helper()
	serve(t, build)
	out, _ := run(t, 0)

	unwrapped := regexp.MustCompile(`\n *(# +)?`).ReplaceAllString(out, " ")
	if !strings.Contains(unwrapped, has) || strings.Contains(unwrapped, lacks) {
		t.Errorf("want %q and no %q in\n%s", has, lacks, out)
	}
}

func contentOf(t *testing.T, path string) string {
	t.Helper()
	content, err := os.ReadFile(path)
	must(t, err)
	return string(content)
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
