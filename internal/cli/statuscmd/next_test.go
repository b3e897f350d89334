package statuscmd

import (
	"net/http"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

const (
	upgrade = `helm upgrade ha-sidecar "$(kubectl ha-sidecar chart)" -n ha-sidecar --reset-then-reuse-values --set `
	declare = "kubectl annotate --overwrite storageclass fast ha-sidecar.io/fence=detach --field-manager=ha-sidecar"
)

// finished is a cluster whose one pod is protected by the detach fence.
func finished() status.Report {
	r := clusterReport(aPod("shop/db-0", "worker-1", evicted, fenced))
	r.Instance.Fence = "detach"
	r.Instance.Release.Name = "ha-sidecar"
	r.Instance.Classes = []status.Class{{Name: "fast", Driver: "cinder.csi.openstack.org", Fence: "detach", Declared: true, Listed: true, InUse: true, Test: status.Passed}}
	return r
}

func observing(r *status.Report) {
	r.Instance.Mode = "observe"
	r.Pods[0].LostPath = observed(r.Pods[0].LostPath)
	r.Pods[0].DeadNode = observed(r.Pods[0].DeadNode)
}

func undeclared(listed bool, test status.TestResult) func(*status.Report) {
	return func(r *status.Report) {
		class := &r.Instance.Classes[0]
		class.Declared, class.Listed, class.Test = false, listed, test
		r.Pods[0].DeadNode = blocked(move.NoFence, "")
	}
}

func withShare(r *status.Report) {
	r.Pods = append(r.Pods, aPod("wiki/files-0", "worker-2", evicted, blocked(move.AttachNotRequired, "")))
}

func withLoneAttacher(r *status.Report) {
	r.Instance.Attachers = []status.Attacher{{Driver: "cinder.csi.openstack.org", Nodes: []string{"worker-1"}, NeedsReplica: true, MayUndoDetach: true}}
}

func TestStatusEndsInTheOneNextStep(t *testing.T) {
	type edits = []func(*status.Report)
	noPods := func(r *status.Report) { r.Pods, r.Instance.Classes[0].InUse = nil, false }
	outlets := func(r *status.Report) {
		r.Instance.Fence, r.Instance.NeedRebootTest = "detach, power", []string{"worker-2"}
	}

	for name, c := range map[string]struct {
		edits        edits
		command, why string
	}{
		"all is protected":              {nil, "", ""},
		"a new install":                 {edits{undeclared(true, status.Untested), observing}, fenceTest, "StorageClass fast"},
		"a new install without pods":    {edits{undeclared(true, status.Untested), observing, noPods}, fenceTest, ""},
		"a stored pass needs no test":   {edits{undeclared(true, status.Passed)}, declare, "fence=none"},
		"an unlisted driver":            {edits{undeclared(false, status.Untested)}, fenceTest + " fast", ""},
		"an unlisted driver has passed": {edits{undeclared(false, status.Passed)}, declare, "two nodes may write"},
		"a failed test is not repeated": {edits{undeclared(true, status.Failed)}, initPower, "shop/db-0"},
		"the fence has passed":          {edits{observing}, upgrade + "failover.mode=enforce", ""},
		"there is no pod to move":       {edits{noPods}, "kubectl ha-sidecar drill --run fast", ""},

		"the first failover waits for no share or attacher": {edits{withShare, withLoneAttacher, observing}, upgrade + "failover.mode=enforce", ""},
		"a share":                               {edits{withShare}, initPower, "wiki/files-0"},
		"only a share, and no pod yet":          {edits{func(r *status.Report) { r.Pods, r.Instance.Classes = nil, nil }}, initPower, "its volumes"},
		"untested outlets":                      {edits{withShare, outlets}, "kubectl ha-sidecar power test", "worker-2"},
		"the flag for the attacher has a price": {edits{withLoneAttacher}, AskAgain, "power fence, or run the driver's controller on nodes without stateful pods. Failing both, set csi.attacher.extraArgs='- --reconcile-sync=87600h', but not if"},
		"the attacher, in the driver's values":  {edits{withLoneAttacher}, AskAgain, "csi.plugin.controllerPlugin.replicas=2"},
		"two attachers on one node": {edits{withLoneAttacher, func(r *status.Report) {
			r.Instance.Attachers[0].Nodes = []string{"worker-1", "worker-1"}
		}}, AskAgain, "manifests, keep the replicas on different nodes with a required podAntiAffinity in csi.plugin.controllerPlugin.affinity"},
		"an attacher beside no stateful pod": {edits{withLoneAttacher, func(r *status.Report) { r.Pods[0].Node = "worker-3" }}, "", ""},

		"no reboot with a wrong password": {edits{outlets, func(r *status.Report) {
			r.Instance.Problems = []status.Problem{{Code: status.PowerDeviceUnreachable, Remedy: "check the password"}}
		}}, AskAgain, "check the password"},
		"an unused class": {edits{withShare, func(r *status.Report) {
			r.Instance.Classes = append(r.Instance.Classes, status.Class{Name: "spare", Fence: "detach", Listed: true, Test: status.Untested})
		}}, initPower, ""},
		"a second kind of volume": {edits{func(r *status.Report) {
			r.Instance.Classes[0].Test, r.Pods[0].DeadNode = status.PartlyPassed, blocked(move.FenceNotTrusted, "")
		}}, fenceTest, "access mode"},
		"a disruption budget":         {edits{func(r *status.Report) { r.Pods[0].LostPath = blocked(move.DisruptionBudget, "") }}, upgrade + "failover.overridePDB=true", "Relax"},
		"a pod that no command frees": {edits{func(r *status.Report) { r.Pods[0].DeadNode = blocked(move.Ownerless, "") }}, AskAgain, "shop/db-0"},

		"the old pods still answer": {edits{observing, func(r *status.Report) { r.Instance.Release.RollingOut = true }}, AskAgain, "being replaced"},
		"the leader has just begun": {edits{observing, func(r *status.Report) { r.Instance.SurveyedAt = time.Time{} }}, AskAgain, "few seconds"},
		"Argo CD":                   {edits{observing, func(r *status.Report) { r.Instance.Release.Name = "" }}, AskAgain, "Set failover.mode=enforce"},
		"another release": {edits{observing, func(r *status.Report) { r.Instance.Release.Name, r.Instance.Namespace = "ha", "ops" }},
			`helm upgrade ha "$(kubectl ha-sidecar chart ha -n ops)" -n ops --reset-then-reuse-values --set failover.mode=enforce`, ""},
		"another kubelet directory": {edits{observing, func(r *status.Report) { r.Instance.Release.KubeletDir = "/data/kubelet" }}, upgrade + "nodeMonitor.kubeletDir=/data/kubelet", ""},
		"Pod Security": {edits{observing, func(r *status.Report) { r.Instance.Release.RefusedMonitor = "monitor" }},
			"kubectl label --overwrite namespace ha-sidecar pod-security.kubernetes.io/enforce=privileged --field-manager=ha-sidecar && kubectl rollout restart daemonset/monitor -n ha-sidecar", ""},
	} {
		r := finished()
		for _, edit := range c.edits {
			edit(&r)
		}

		if next := NextStep([]status.Report{r}); next.Command != c.command || !strings.Contains(next.Why, c.why) {
			t.Errorf("%s: got %+v, want %q because of %q", name, next, c.command, c.why)
		}
	}
}

func TestBudgetIsOverriddenInTheReleaseThatEvictsThePod(t *testing.T) {
	sidecar := finished()
	sidecar.Instance.Name, sidecar.Instance.Release.Name = "other.example.com", "csi"
	sidecar.Pods = []status.Pod{aPod("shop/queue-0", "worker-1", blocked(move.DisruptionBudget, ""), fenced)}

	if next := NextStep([]status.Report{finished(), sidecar}); !strings.HasPrefix(next.Command, "helm upgrade csi ") {
		t.Errorf("got %+v", next)
	}
}

func TestStatusSaysWhenNoStepIsLeft(t *testing.T) {
	newFixture(t).install(finished())

	run(t, "status -A").want(t, 0, "No step is left")
}

func TestNextStepIsAboutAllNamespaces(t *testing.T) {
	r := finished()
	withShare(&r)
	newFixture(t).install(r)

	run(t, "status").want(t, 0, "wiki/files-0", "Next: kubectl ha-sidecar init --agent=outlet -o power --dir=ha")
	if next := run(t, "status pod/db-0 -o json").status(t).Next; next != (status.Next{}) {
		t.Errorf("the status of one pod has the step %+v", next)
	}
}

func TestNextStepWarnsIfItWouldReachAnotherCluster(t *testing.T) {
	r := finished()
	withShare(&r)
	f := newFixture(t)
	f.install(r)

	if why := run(t, "status -o json --server="+serve(t, f).URL).status(t).Next.Why; !strings.Contains(why, "current context") {
		t.Errorf("the step does not warn: %s", why)
	}
}

func TestStatusRightAfterTheInstallSaysToAskAgain(t *testing.T) {
	newFixture(t).faults["/leases"] = func(w http.ResponseWriter, _ *http.Request) { writeJSON(w, http.StatusOK, struct{}{}) }
	run(t, "status").want(t, 1, "Next: "+AskAgain)
}

func TestReleaseShowsWhyTheNodeMonitorDoesNotRun(t *testing.T) {
	meta := func(name string) metav1.ObjectMeta { return metav1.ObjectMeta{Namespace: "ns", Name: name} }
	ownedBy := func(pod *v1.Pod, kind, name string) *v1.Pod {
		pod.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: kind, Name: name, Controller: new(true)}}
		return pod
	}
	mounting := func(path string) v1.PodSpec {
		return v1.PodSpec{Volumes: []v1.Volume{{VolumeSource: v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{Path: path}}}}}
	}
	const refusal = `pods "x" is forbidden: violates PodSecurity "baseline:latest"`

	for name, c := range map[string]struct {
		level, event, monitorDir, pluginDir string
		want                                status.Release
	}{
		"Pod Security":                {"baseline", refusal, "/var/lib/kubelet", "/var/lib/kubelet", status.Release{Name: "ha", RefusedMonitor: "ha-node-monitor"}},
		"it was labelled since":       {"privileged", refusal, "/var/lib/kubelet", "/var/lib/kubelet", status.Release{Name: "ha"}},
		"a quota":                     {"", "exceeded quota", "/var/lib/kubelet", "/var/lib/kubelet", status.Release{Name: "ha"}},
		"another directory":           {"", "", "/var/lib/kubelet", "/data/kubelet", status.Release{Name: "ha", KubeletDir: "/data/kubelet"}},
		"the directory is set":        {"", "", "/data/kubelet", "/data/kubelet", status.Release{Name: "ha"}},
		"a link, as on MicroK8s":      {"", "", "/var/snap/kubelet", "/var/lib/kubelet", status.Release{Name: "ha"}},
		"a path that sets two values": {"", "", "/var/lib/kubelet", "/a,failover.requireProof=false", status.Release{Name: "ha"}},
	} {
		leader := ownedBy(&v1.Pod{ObjectMeta: meta("ha-1-a")}, "ReplicaSet", "ha-1")
		leader.Labels = map[string]string{"helm.sh/chart": "ha-sidecar-0.2.0", appsv1.DefaultDeploymentUniqueLabelKey: "1"}
		deployment := &appsv1.Deployment{ObjectMeta: meta("ha")}
		deployment.Annotations = map[string]string{"meta.helm.sh/release-name": "ha"}
		plugin := ownedBy(&v1.Pod{ObjectMeta: meta("plugin"), Spec: mounting(c.pluginDir + "/plugins_registry")}, "DaemonSet", "plugin")
		plugin.Status.Phase = v1.PodRunning

		api := fakeapi.New(deployment, plugin,
			&v1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "ns", Labels: map[string]string{podSecurityLabel: c.level}}},
			&v1.Event{ObjectMeta: meta("event"), Message: c.event},
			&appsv1.DaemonSet{
				ObjectMeta: meta("ha-node-monitor"), Spec: appsv1.DaemonSetSpec{Template: v1.PodTemplateSpec{Spec: mounting(c.monitorDir)}},
				Status: appsv1.DaemonSetStatus{DesiredNumberScheduled: 3},
			})

		c.want.Workload = "Deployment ns/ha"
		if got := (&cluster{Interface: api}).readRelease(t.Context(), leader, []status.Node{{Name: "n1", Unmonitored: "no report"}}); got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}
