package statuscmd

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// useHostNetwork makes the node's name the holder, and puts other pods on that network.
func (f *fixture) useHostNetwork(in installation) {
	in.lease.Spec.HolderIdentity, in.leader.Spec.HostNetwork = new("Control-1_1234"), true
	f.addPod(in.leader.Namespace, "kube-proxy", "control-1", container("kube-proxy")).Spec.HostNetwork = true
	plugin := f.addPod(in.leader.Namespace, "plugin", "control-1", container("ha-sidecar-node-monitor", "node-monitor", "--http-endpoint=:8081"))
	plugin.Spec.HostNetwork = true
	f.listen(plugin, 8081, http.NotFound)
	slices.Reverse(f.pods)
}

func withContainers(containers ...v1.Container) func(*fixture, installation) {
	return func(_ *fixture, in installation) {
		in.leader.Spec.Containers, in.standby.Spec.Containers = containers, containers
	}
}

func TestLeaderIsFound(t *testing.T) {
	for name, change := range map[string]func(*fixture, installation){
		"on the host's network": (*fixture).useHostNetwork,
		"among sidecars of unknown images": func(f *fixture, in installation) {
			withContainers(container("resizer", "--http-endpoint=:8079"), container("snapshotter", "--http-endpoint=:8078"), container("attacher", "--http-endpoint=:8080"))(f, in)
			f.listen(in.leader, 8079, http.NotFound)
		},
		"without asking a sidecar that hangs": func(f *fixture, in installation) {
			withContainers(container("resizer", "--http-endpoint=:8079"), v1.Container{Name: "attacher", Image: "example.com/ha-sidecar:1", Args: []string{"--http-endpoint=:8080"}})(f, in)
			f.listen(in.leader, 8079, neverAnswer)
		},
		"beside the ha-sidecar of another driver": func(f *fixture, in installation) {
			withContainers(container("ha-sidecar-rbd", "--http-endpoint=:8079"), container("ha-sidecar", "--http-endpoint=:8080"))(f, in)
			f.listen(in.leader, 8079, f.leaderWith(sidecarReport()))
		},
		"in another namespace than its Lease, and not its namesake": func(f *fixture, in installation) {
			other := clusterReport()
			other.Instance.Namespace = "staging"
			f.listen(f.addPod("staging", in.leader.Name, "worker-1", in.leader.Spec.Containers...), 8080, f.leaderWith(other))
			in.leader.Namespace, in.standby.Namespace = "csi", "csi"
			f.listen(in.leader, 8080, f.leaderWith(clusterReport(protectedPod)))
			slices.Reverse(f.pods)
		},
		"as a native sidecar": func(_ *fixture, in installation) {
			in.leader.Spec.InitContainers, in.leader.Spec.Containers = in.leader.Spec.Containers, []v1.Container{container("driver")}
			in.standby.Spec.Containers = in.leader.Spec.Containers
		},
		"by a flag and its value":  withContainers(container("ha-sidecar", "-http_endpoint", "0.0.0.0:8080")),
		"by the last of two flags": withContainers(container("ha-sidecar", "--http-endpoint=:1", "--http-endpoint=[$(POD_IP)]:8080", "--csi-addons-address=x:2")),
		"by a variable":            withContainers(v1.Container{Name: "ha-sidecar", Command: []string{"sh", "-c", "ha-sidecar --metrics-address=:$(PORT)"}, Env: []v1.EnvVar{{Name: "PORT", Value: "8080"}}}),
		"although this clock is ahead": func(_ *fixture, in installation) {
			in.lease.Spec.RenewTime.Time = now.Add(-time.Hour)
		},
		"with a standby of the next version": func(_ *fixture, in installation) {
			for _, key := range []string{"pod-template-hash", "app.kubernetes.io/version", "helm.sh/chart"} {
				in.leader.Labels[key], in.standby.Labels[key] = "old", "new"
			}
		},
		"among other Leases": func(f *fixture, _ installation) {
			for namespace, name := range map[string]string{"ha-sidecar": "ha-sidecar-nodecontroller", "kube-node-lease": "ha-sidecar-worker", "csi": "external-attacher-leader-x"} {
				f.leases = append(f.leases, &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name}})
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			in := f.install(clusterReport(protectedPod))
			change(f, in)
			run(t, "status -o wide").want(t, 0, "Leader: "+in.leader.Name+" (v0.2.0)", "1 of 1", "!Problems")
		})
	}
}

func TestProblemsThatTheCommandFinds(t *testing.T) {
	const deleteLease, askAgain = "kubectl delete lease -n ha-sidecar ha-sidecar-cluster", "ask again in half a minute"
	describeStandby := []string{"kubectl describe pod -n ha-sidecar ha-sidecar-7d9c6b8f5-m8zlw", "!run two replicas"}
	answering := func(h http.HandlerFunc) func(*fixture, installation) {
		return func(f *fixture, in installation) { f.listen(in.leader, 8080, h) }
	}
	for name, c := range map[string]struct {
		change  func(*fixture, installation)
		exit    int
		problem string
		texts   []string
	}{
		"released Lease": {func(_ *fixture, in installation) { in.lease.Spec.HolderIdentity = nil }, exitUnprotected, status.NoLeader, []string{"Leader: none", "ask again", deleteLease}},
		"uninstalled": {func(f *fixture, in installation) { f.pods, in.lease.Spec.RenewTime.Time = nil, now.Add(-72*time.Hour) },
			exitUnprotected, status.NoLeader, []string{"last renewed 3d ago", deleteLease, "It is not known which pods are protected"}},
		"uninstalled from the host's network": {func(f *fixture, in installation) {
			f.useHostNetwork(in)
			in.leader.Status.Phase, in.lease.Spec.RenewTime.Time = v1.PodFailed, now.Add(-time.Hour)
		}, exitUnprotected, status.NoLeader, []string{"!kube-proxy", deleteLease}},
		"host name that is no node's": {func(_ *fixture, in installation) { in.lease.Spec.HolderIdentity = new("ip-10-0-0-1_1234") },
			exitNoAnswer, status.Unreachable, []string{"holder ip-10-0-0-1 is no running pod", "POD_NAME", "!delete lease"}},
		"no right to list pods":    {func(f *fixture, _ installation) { f.faults["/pods"] = forbid }, exitNoAnswer, status.Unreachable, []string{"pods is forbidden", "you need to list pods"}},
		"no right to port-forward": {func(f *fixture, _ installation) { f.faults["/portforward"] = forbid }, exitNoAnswer, status.Unreachable, []string{"pods/portforward, in namespace ha-sidecar"}},
		"closed port":              {func(f *fixture, _ installation) { clear(f.programs) }, exitNoAnswer, status.Unreachable, []string{"at port 8080", "connection refused", askAgain, "!you need"}},
		"leader that starts":       {answering(answerWith(503, "not created yet")), exitNoAnswer, status.Unreachable, []string{"no answer", "503 Service Unavailable: not created yet"}},
		"report that breaks off": {answering(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			_, _ = w.Write([]byte(`{"apiVersion": "` + status.APIVersion + `", "pods": [}`))
		}), exitNoAnswer, status.Unreachable, []string{"reading the report"}},
		"program without the page":      {answering(http.NotFound), exitNoAnswer, status.Unreachable, []string{"--http-endpoint"}},
		"program that serves all paths": {answering(answerWith(200, "ok")), exitNoAnswer, status.Unreachable, nil},
		"other JSON":                    {answering(func(w http.ResponseWriter, _ *http.Request) { writeJSON(w, 200, map[string]int{}) }), exitNoAnswer, status.Unreachable, nil},
		"no endpoint":                   {withContainers(container("resizer", "--http-endpoint=:8080"), container("ha-sidecar")), exitNoAnswer, status.NoEndpoint, []string{"add --http-endpoint"}},
		"no endpoint beside a node monitor": {func(f *fixture, in installation) {
			f.useHostNetwork(in)
			in.leader.Spec.Containers[0].Args = nil
		}, exitNoAnswer, status.NoEndpoint, nil},
		"one replica": {func(f *fixture, _ installation) { f.pods = f.pods[:1] }, 0, status.OneReplica, []string{"(warning)", "run two replicas"}},
		"one replica in a vendor's pod": {func(f *fixture, in installation) {
			f.pods = f.pods[:1]
			in.leader.Spec.Containers[0].Env = []v1.EnvVar{{Name: "INJECTED_FOR_DRIVER"}}
		}, 0, status.OneReplica, []string{"--leader-election"}},
		"standby on the same node": {func(_ *fixture, in installation) { in.standby.Spec.NodeName = in.leader.Spec.NodeName }, 0, status.OneReplica, nil},
		"standby that crashes":     {func(_ *fixture, in installation) { in.standby.Status.Conditions[0].Status = v1.ConditionFalse }, 0, status.OneReplica, describeStandby},
		"standby that has no node": {func(_ *fixture, in installation) {
			in.standby.Spec.NodeName, in.standby.Status = "", v1.PodStatus{Phase: v1.PodPending}
		}, 0, status.OneReplica, describeStandby},
		"standby that was evicted": {func(_ *fixture, in installation) { in.standby.Status = v1.PodStatus{Phase: v1.PodFailed} }, 0, status.OneReplica, []string{"run two replicas"}},
		"standby that stops":       {func(_ *fixture, in installation) { in.standby.DeletionTimestamp = new(metav1.NewTime(now)) }, 0, status.OneReplica, nil},
		"only a node plugin":       {func(_ *fixture, in installation) { in.standby.Spec.Containers[0].Name = "plugin" }, 0, status.OneReplica, nil},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			c.change(f, f.install(clusterReport(protectedPod)))
			run(t, "status").want(t, c.exit, c.problem+":")
			run(t, "status -o wide").want(t, c.exit, append(c.texts, "Problems "+c.problem)...)
		})
	}
}

func TestLeaseOfAReplacedSidecarIsReportedBesideTheCluster(t *testing.T) {
	f := newFixture(t)
	f.install(sidecarReport()).lease.Spec.HolderIdentity = new("")
	f.install(clusterReport(protectedPod))
	run(t, "status").want(t, exitUnprotected, "hung: 1 of 1", "kubectl delete lease -n ceph-csi ha-sidecar-rbd-csi-ceph-com")
	run(t, "status --ha-sidecar-namespace=ha-sidecar").want(t, 0, "!ceph")
}

func TestSearchForLeasesFailsWithAdvice(t *testing.T) {
	f := newFixture(t)
	run(t, "status").want(t, exitNoAnswer, "error: no ha-sidecar has started in this cluster")
	f.install(clusterReport(protectedPod))
	f.faults["/v1/leases"] = forbid
	run(t, "status").want(t, exitNoAnswer, "forbidden", "--ha-sidecar-namespace")
	run(t, "status --ha-sidecar-namespace ha-sidecar").want(t, 0, "1 of 1")
	run(t, "status --context=missing").want(t, exitNoAnswer, "reading the kubeconfig", "missing")
	t.Setenv("KUBECONFIG", writeFile(t, ""))
	run(t, "status").want(t, exitNoAnswer, "there is no kubeconfig")
}

func TestNodeIsUnknownOnlyIfNoInstallationKnowsIt(t *testing.T) {
	f := newFixture(t)
	f.listen(f.install(sidecarReport()).leader, 8080, answerWith(http.StatusUnprocessableEntity, "no such node: worker-9"))
	run(t, "status node/worker-9").want(t, exitNoAnswer, "error: no such node: worker-9")
	history := podWithHistory()[0]
	history.Pods = nil
	f.install(history)
	run(t, "status node/worker-9").want(t, 0, "Recent moves", "!beside")
}

// silences make one step of the command hang.
var silences = map[string]func(*fixture, installation, http.HandlerFunc){
	"API server": func(f *fixture, _ installation, hang http.HandlerFunc) { f.faults["/leases"] = hang },
	"kubelet":    func(f *fixture, _ installation, hang http.HandlerFunc) { f.faults["/portforward"] = hang },
	"leader":     func(f *fixture, in installation, hang http.HandlerFunc) { f.listen(in.leader, 8080, hang) },
}

// On a slow machine the timeout ends an earlier step, with the same result.
func TestTimeoutEndsAWaitForAnAnswer(t *testing.T) {
	for name, silence := range silences {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			silence(f, f.install(clusterReport()), neverAnswer)
			run(t, "status --request-timeout=200ms").want(t, exitNoAnswer, "no answer within 200ms (--request-timeout)", "!you need")
		})
	}
	t.Setenv("KUBECONFIG", writeFile(t, ""))
	run(t, "status --request-timeout=200ms --address="+serve(t, http.HandlerFunc(neverAnswer)).URL).want(t, exitNoAnswer, "200ms")
}

func TestInterruptEndsTheCommandWithoutAScreen(t *testing.T) {
	for name, silence := range silences {
		t.Run(name, func(t *testing.T) {
			ctx, interrupt := context.WithCancel(t.Context())
			defer interrupt()
			f := newFixture(t)
			silence(f, f.install(clusterReport()), func(w http.ResponseWriter, r *http.Request) { interrupt(); neverAnswer(w, r) })
			if r := runWith(ctx, "status", "--request-timeout=1h"); r != (result{exitNoAnswer, "", "error: interrupted\n"}) {
				t.Errorf("%+v", r)
			}
		})
	}
}

// A login may wait for a person. This one fails, which it could not do after a timeout of 1ns.
func TestLoginPrecedesTheTimeout(t *testing.T) {
	f := newFixture(t)
	f.install(clusterReport(protectedPod))
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer test" {
			forbid(w, r)
			return
		}
		f.ServeHTTP(w, r)
	}))
	defer server.Close()
	logInBy := func(script string) {
		setKubeconfig(t, "{server: '"+server.URL+"', insecure-skip-tls-verify: true}",
			"{exec: {apiVersion: client.authentication.k8s.io/v1, interactiveMode: Never, command: sh, args: ['"+writeFile(t, script)+"']}}")
	}
	logInBy("exit 7")
	run(t, "status --request-timeout=1ns").want(t, exitNoAnswer, "logging in", "exit code 7")
	logInBy(`echo '{"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "status": {"token": "test"}}'`)
	run(t, "status").want(t, 0, "1 of 1")
}

func TestAddressNeedsNoAPIServer(t *testing.T) {
	f := newFixture(t)
	leader := serve(t, f.leaderWith(clusterReport(protectedPod)))
	t.Setenv("KUBECONFIG", writeFile(t, ""))
	for _, address := range []string{strings.TrimPrefix(leader.URL, "http://"), leader.URL + "/"} {
		run(t, "status -n shop --address "+address).want(t, 0, "cluster v0.2.0", "1 of 1")
	}
	run(t, "status --address "+serve(t, http.NotFoundHandler()).URL).want(t, exitNoAnswer, "it is another program")
	run(t, "status --address 8080").want(t, exitNoAnswer, "--address", "missing port")
}
