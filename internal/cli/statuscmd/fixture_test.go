package statuscmd

import (
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/spf13/cobra"
	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/cri-streaming/pkg/streaming/portforward"
	clocktesting "k8s.io/utils/clock/testing"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/leftovers"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// now is the time of every command.
var now = time.Date(2026, time.March, 9, 8, 30, 0, 0, time.UTC)

const rbd = "rbd.csi.ceph.com"

// fixture is an API server with Leases and pods, and the kubelets that forward ports to programs in them. Set
// its fields before a command runs.
type fixture struct {
	t      testing.TB
	leases []*coordinationv1.Lease
	pods   []*v1.Pod
	// programs are the addresses that listen at NAMESPACE/POD:PORT.
	programs map[string]string
	// faults answer the requests whose path ends with the key.
	faults map[string]http.HandlerFunc

	mu sync.Mutex
	// queries are those that the leaders have got.
	queries []string
	// renewals makes each read of a Lease find it renewed.
	renewals int
}

// newFixture sets KUBECONFIG to a file whose context has the namespace shop.
func newFixture(t testing.TB) *fixture {
	f := &fixture{t: t, programs: map[string]string{}, faults: map[string]http.HandlerFunc{}}
	setKubeconfig(t, "{server: '"+serve(t, f).URL+"'}", "{}")
	return f
}

func serve(t testing.TB, h http.Handler) *httptest.Server {
	server := httptest.NewUnstartedServer(h)
	server.Config.BaseContext = func(net.Listener) context.Context { return t.Context() }
	server.Start()
	t.Cleanup(server.Close)
	return server
}

func setKubeconfig(t testing.TB, cluster, user string) {
	t.Setenv("KUBERNETES_SERVICE_HOST", "") // a pod's ServiceAccount would stand in for an empty file
	t.Setenv("KUBECONFIG", writeFile(t, fmt.Sprintf(`
clusters: [{name: test, cluster: %s}]
users: [{name: test, user: %s}]
contexts:
- {name: shop, context: {cluster: test, user: test, namespace: shop}}
- {name: plain, context: {cluster: test, user: test}}
current-context: shop`, cluster, user)))
}

func writeFile(t testing.TB, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// object is a Lease or a pod, with its selectable fields.
type object struct {
	metav1.Object
	fields fields.Set
}

func (f *fixture) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	for suffix, fault := range f.faults {
		if strings.HasSuffix(r.URL.Path, suffix) {
			fault(w, r)
			return
		}
	}
	_, rest, _ := strings.Cut(r.URL.Path, "/namespaces/")
	path := strings.Split(rest, "/")
	var all []object
	switch kind := filepath.Base(r.URL.Path); {
	case kind == "portforward" && r.Method == http.MethodGet:
		http.Error(w, "no WebSockets", http.StatusBadRequest)
		return
	case kind == "portforward":
		portforward.ServePortForward(w, r, f, path[0]+"/"+path[2], "", nil, time.Minute, time.Minute, portforward.SupportedProtocols)
		return
	case kind == leftovers.RecordName:
		http.NotFound(w, r)
		return
	case kind == "leases":
		for _, lease := range f.leases {
			f.mu.Lock()
			f.renewals++
			lease = lease.DeepCopy()
			lease.ResourceVersion = strconv.Itoa(f.renewals)
			f.mu.Unlock()
			all = append(all, object{lease, fields.Set{"metadata.name": lease.Name, "metadata.namespace": lease.Namespace}})
		}
	case kind == "pods":
		for _, pod := range f.pods {
			all = append(all, object{pod, fields.Set{
				"metadata.name": pod.Name, "spec.nodeName": pod.Spec.NodeName, "spec.hostNetwork": strconv.FormatBool(pod.Spec.HostNetwork), "status.phase": string(pod.Status.Phase),
			}})
		}
	}
	byFields := fields.ParseSelectorOrDie(r.FormValue("fieldSelector"))
	byLabels, _ := labels.Parse(r.FormValue("labelSelector"))
	var items []metav1.Object
	for _, o := range all {
		if (path[0] == "" || o.GetNamespace() == path[0]) && byFields.Matches(o.fields) && byLabels.Matches(labels.Set(o.GetLabels())) {
			items = append(items, o.Object)
		}
	}
	writeJSON(w, http.StatusOK, map[string]any{"items": items})
}

func writeJSON(w http.ResponseWriter, code int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(body)
}

// PortForward does what a container runtime does.
func (f *fixture) PortForward(_ context.Context, pod, _ string, port int32, stream io.ReadWriteCloser) error {
	address := f.programs[fmt.Sprintf("%s:%d", pod, port)]
	if address == "" {
		return errors.New("connection refused")
	}
	conn, err := net.Dial("tcp", address)
	if err != nil {
		return err
	}
	go func() {
		_, _ = io.Copy(conn, stream)
		_ = conn.Close()
	}()
	_, _ = io.Copy(stream, conn)
	return nil
}

func forbid(w http.ResponseWriter, r *http.Request) {
	answer := apierrors.NewForbidden(schema.GroupResource{Resource: filepath.Base(r.URL.Path)}, "", errors.New("no role")).ErrStatus
	answer.APIVersion, answer.Kind = "v1", "Status"
	writeJSON(w, http.StatusForbidden, answer)
}

func neverAnswer(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }

func answerWith(code int, text string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { http.Error(w, text, code) }
}

// leaderWith serves a report as a leader does.
func (f *fixture) leaderWith(report status.Report) http.HandlerFunc {
	report.APIVersion = status.APIVersion
	return func(w http.ResponseWriter, r *http.Request) {
		f.mu.Lock()
		f.queries = append(f.queries, r.FormValue("pod")+r.FormValue("node"))
		f.mu.Unlock()
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Content-Encoding", "gzip")
		body := gzip.NewWriter(w)
		_ = errors.Join(json.NewEncoder(body).Encode(report), body.Close())
	}
}

func (f *fixture) listen(pod *v1.Pod, port int, program http.HandlerFunc) {
	f.programs[fmt.Sprintf("%s/%s:%d", pod.Namespace, pod.Name, port)] = serve(f.t, program).Listener.Addr().String()
}

func (f *fixture) addPod(namespace, name, node string, containers ...v1.Container) *v1.Pod {
	pod := &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name, Labels: map[string]string{"app": containers[0].Name}},
		Spec:       v1.PodSpec{NodeName: node, Containers: containers},
		Status:     v1.PodStatus{Phase: v1.PodRunning, Conditions: []v1.PodCondition{{Type: v1.PodReady, Status: v1.ConditionTrue}}},
	}
	f.pods = append(f.pods, pod)
	return pod
}

func container(name string, args ...string) v1.Container { return v1.Container{Name: name, Args: args} }

// installation has the objects of one ha-sidecar. Its leader listens at port 8080.
type installation struct {
	lease           *coordinationv1.Lease
	leader, standby *v1.Pod
}

func (f *fixture) install(report status.Report) installation {
	in, workload := report.Instance, "ha-sidecar-7d9c6b8f5"
	if in.Name == rbd {
		workload = "ceph-csi-rbd-provisioner-5f6d8c9b4"
	}
	lease := &coordinationv1.Lease{
		ObjectMeta: metav1.ObjectMeta{Namespace: in.Namespace, Name: in.Lease},
		Spec:       coordinationv1.LeaseSpec{HolderIdentity: new(workload + "-x2k4q_1234"), RenewTime: new(metav1.NewMicroTime(now)), LeaseDurationSeconds: new(int32(15))},
	}
	f.leases = append(f.leases, lease)
	leader := f.addPod(in.Namespace, workload+"-x2k4q", "control-1", container("ha-sidecar", "--http-endpoint=:8080"))
	f.listen(leader, 8080, f.leaderWith(report))
	return installation{lease, leader, f.addPod(in.Namespace, workload+"-m8zlw", "control-2", container("ha-sidecar", "--http-endpoint=:8080"))}
}

// result is what a command has done.
type result struct {
	code           int
	stdout, stderr string
}

func run(t *testing.T, line string) result { return runWith(t.Context(), strings.Fields(line)...) }

func runWith(ctx context.Context, args ...string) result {
	var stdout, stderr strings.Builder
	root := &cobra.Command{Use: "ha-sidecar", SilenceErrors: true, SilenceUsage: true}
	clock := clocktesting.NewFakePassiveClock(now)
	root.AddCommand(newCommand(clock), newHistoryCommand(clock))
	root.SetArgs(args)
	root.SetOut(&stdout)
	root.SetErr(&stderr)
	code := Exit(root.ExecuteContextC(ctx))
	return result{code, stdout.String(), stderr.String()}
}

// want checks the exit code, and that the output has the texts. Those that begin with ! must be missing.
func (r result) want(t *testing.T, code int, texts ...string) {
	t.Helper()
	output := strings.Join(strings.Fields(r.stdout+r.stderr), " ")
	wrong := slices.DeleteFunc(slices.Clone(texts), func(text string) bool {
		text, missing := strings.CutPrefix(text, "!")
		return strings.Contains(output, text) != missing
	})
	if r.code != code || len(wrong) > 0 {
		t.Errorf("exit code %d, want %d; wrong texts: %q\n%s%s", r.code, code, wrong, r.stdout, r.stderr)
	}
}

// status reads the output of -o json.
func (r result) status(t *testing.T) (s status.Status) {
	t.Helper()
	if err := json.Unmarshal([]byte(r.stdout), &s); err != nil {
		t.Fatalf("%v: %+v", err, r)
	}
	return s
}

// clusterReport is of an ha-sidecar cluster that enforces.
func clusterReport(pods ...status.Pod) status.Report {
	return status.Report{Pods: pods, Instance: status.Instance{
		Name: "cluster", Namespace: "ha-sidecar", Lease: "ha-sidecar-cluster", Version: "v0.2.0", Acting: true,
		Mode: "enforce", Fence: "power", Scope: "all", SurveyedAt: now, Breaker: status.Breaker{State: "closed", Nodes: 12, Limit: 2},
	}}
}

func sidecarReport(pods ...status.Pod) status.Report {
	r := clusterReport(pods...)
	r.Instance.Name, r.Instance.Namespace, r.Instance.Lease, r.Instance.Fence = rbd, "ceph-csi", "ha-sidecar-rbd-csi-ceph-com", "network"
	return r
}

var (
	evicted    = status.Outcome{Result: status.Moves, Way: status.Eviction}
	fenced     = status.Outcome{Result: status.Moves, Way: status.Fence}
	poweredOff = status.Outcome{Result: status.Moves, Way: status.PowerFence}
	none       status.Outcome
)

func observed(o status.Outcome) status.Outcome {
	o.Observed = true
	return o
}

// blocked has the table's sentences, unless there is a detail.
func blocked(reason move.Reason, detail string) status.Outcome {
	return status.Outcome{Result: status.Blocked, Reason: string(reason), Message: cmp.Or(detail, reason.Forecast().Meaning), Remedy: reason.Forecast().Remedy}
}

// aPod takes NAMESPACE/NAME.
func aPod(name, node string, lostPath, deadNode status.Outcome, unwatched ...string) status.Pod {
	namespace, name, _ := strings.Cut(name, "/")
	return status.Pod{Namespace: namespace, Name: name, Node: node, LostPath: lostPath, DeadNode: deadNode, Unwatched: unwatched}
}

var protectedPod = aPod("shop/db-0", "worker-1", evicted, poweredOff)
