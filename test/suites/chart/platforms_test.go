//go:build integration

package chart

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
)

// constraints lists each account with the SecurityContextConstraints that it may use.
func constraints(t *testing.T, objects []*unstructured.Unstructured) (grants []string) {
	t.Helper()
	ofRole := map[string][]string{}
	for _, obj := range objects {
		for _, rule := range rulesOf(t, obj) {
			if slices.Equal(slices.Concat(rule.APIGroups, rule.Resources, rule.Verbs), []string{"security.openshift.io", "securitycontextconstraints", "use"}) {
				ofRole[obj.GetKind()+obj.GetName()] = rule.ResourceNames
			}
		}
	}
	for _, obj := range objects {
		var binding rbacv1.RoleBinding // empty for other kinds than bindings
		must(t, runtime.DefaultUnstructuredConverter.FromUnstructured(obj.Object, &binding))
		for _, name := range ofRole[binding.RoleRef.Kind+binding.RoleRef.Name] {
			grants = append(grants, binding.Subjects[0].Name+" "+name)
		}
	}
	slices.Sort(grants)
	return grants
}

func TestOpenShiftGrantsEachPodItsConstraints(t *testing.T) {
	t.Parallel()
	const replicas, monitor = "csi-ha-sidecar nonroot-v2", "csi-ha-sidecar-node-monitor privileged"
	for name, c := range map[string]struct{ values, want []string }{
		"cluster":              {cluster(), []string{replicas, monitor}},
		"the cleanup Job":      {cluster("cluster.cleanupJob=true"), []string{replicas, "csi-ha-sidecar-cleanup nonroot-v2", monitor}},
		"the host's network":   {cluster("hostNetwork=true"), []string{"csi-ha-sidecar hostnetwork-v2", monitor}},
		"sidecar":              {with(), []string{replicas, monitor}},
		"a driver that mounts": {with("driver.securityContext.privileged=true"), []string{"csi-ha-sidecar privileged", monitor}},
		"on each node":         {perNode(), []string{"csi-ha-sidecar privileged"}},
		"another chart's pod":  {with("deployment.create=false"), []string{monitor}},
		"switched off":         {cluster("openshift=false"), nil},
	} {
		out, err := helm(t, "template", "csi", path(t), "--api-versions=security.openshift.io/v1", "--set", strings.Join(c.values, ","))
		must(t, err)
		if got := constraints(t, parse(t, out)); !slices.Equal(got, c.want) {
			t.Errorf("%s: the grants are %q, want %q", name, got, c.want)
		}
	}
}

// An installation that was made to work there by hand keeps its pods.
func TestOpenShiftOnlyAddsRoles(t *testing.T) {
	t.Parallel()
	objects := render(t, path(t), cluster("openshift=true")...)
	if len(constraints(t, objects)) == 0 {
		t.Error("without the API, the value grants nothing")
	}
	rest := slices.DeleteFunc(objects, func(obj *unstructured.Unstructured) bool { return strings.HasSuffix(obj.GetName(), "-scc") })
	if diff := cmp.Diff(render(t, path(t), cluster()...), rest); diff != "" {
		t.Errorf("(-elsewhere +on OpenShift):\n%s", diff)
	}
}

func TestAnUnprivilegedMonitorPassesSELinuxOnOpenShift(t *testing.T) {
	t.Parallel()
	_, monitor := clusterPods(t, "openshift=true", "nodeMonitor.readDevices=false")
	if options := monitor.Containers[0].SecurityContext.SELinuxOptions; options == nil || options.Type != "spc_t" {
		t.Errorf("the SELinux options are %v", options)
	}
}

func TestANullSecurityContextLeavesTheUserOpen(t *testing.T) {
	t.Parallel()
	for _, values := range [][]string{
		cluster("podSecurityContext=null", "cluster.cleanupJob=true", "nodeMonitor.enabled=false"),
		with("podSecurityContext=null", "driver.securityContext=null", "nodeMonitor.enabled=false"),
		perNode("provisioner.nodeDeployment.podSecurityContext=null"),
	} {
		if out, err := template(t, path(t), values...); err != nil || strings.Contains(out, "runAsUser") {
			t.Errorf("with %v: %v: %.300s", values, err, out)
		}
	}
}

func TestASystemPriorityComesWithItsQuota(t *testing.T) {
	t.Parallel()
	const class = "system-cluster-critical"
	var quota v1.ResourceQuota
	read(t, render(t, path(t), cluster()...), "ResourceQuota", &quota)
	if got := quota.Spec.ScopeSelector.MatchExpressions[0].Values; !slices.Equal(got, []string{class}) {
		t.Errorf("the quota is for %v", got)
	}
	for namespace, class := range map[string]string{"kube-system": class, "own-class": "mine", "no-class": ""} {
		if out, err := templateIn(t, namespace, path(t), cluster("priorityClassName="+class)...); err != nil || strings.Contains(out, "ResourceQuota") {
			t.Errorf("in namespace %s: %v, or a quota", namespace, err)
		}
	}
}

func TestMonitorStaysOffNodesWithoutAMachine(t *testing.T) {
	t.Parallel()
	_, monitor := clusterPods(t)
	affinity := nodeaffinity.GetRequiredNodeAffinity(&v1.Pod{Spec: monitor})
	for label, want := range map[string]bool{"type=storage": true, "type=virtual-kubelet": false, "eks.amazonaws.com/compute-type=fargate": false} {
		key, value, _ := strings.Cut(label, "=")
		node := &v1.Node{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{v1.LabelOSStable: "linux", key: value}}}
		if got, err := affinity.Match(node); err != nil || got != want {
			t.Errorf("the monitor runs on a node with %s: %v, %v", label, got, err)
		}
	}
}

func TestANewCloudRoleRestartsThePods(t *testing.T) {
	t.Parallel()
	var pods []v1.PodTemplateSpec
	for _, role := range []string{"a", "a", "b"} {
		var deployment appsv1.Deployment
		read(t, render(t, path(t), cluster(`serviceAccount.annotations.eks\.amazonaws\.com/role-arn=`+role)...), "Deployment", &deployment)
		pods = append(pods, deployment.Spec.Template)
	}
	if !cmp.Equal(pods[0], pods[1]) || cmp.Equal(pods[1], pods[2]) {
		t.Errorf("the pods have the annotations %v, %v and %v", pods[0].Annotations, pods[1].Annotations, pods[2].Annotations)
	}
}

// kubectl apply would run a hook at once, and Argo CD reports each difference between two renders as drift.
func TestTemplateIsRepeatableAndHasHooksOnlyOnRequest(t *testing.T) {
	t.Parallel()
	values := cluster(powerSecret, "failover.mode=enforce", monitoringPodsOn, alertsOn, dashboardOn)
	first, err := template(t, path(t), values...)
	must(t, err)
	if second, _ := template(t, path(t), values...); first != second || strings.Contains(first, "helm.sh/hook") {
		t.Errorf("there is a hook, or two renders differ:\n%s", cmp.Diff(first, second))
	}
	for mode, want := range map[string]string{"enforce": "post-delete", "observe": "post-delete", "off": "post-upgrade,post-rollback"} {
		var job batchv1.Job
		read(t, render(t, path(t), cluster("cluster.cleanupJob=true", "failover.mode="+mode)...), "Job", &job)
		if got := job.Annotations["helm.sh/hook"]; got != want {
			t.Errorf("in mode %s, the Job is the hook %q, want %q", mode, got, want)
		}
	}
}
