//go:build integration

package chart

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// cleanupHook returns the objects of that hook in the release csi.
func (s apiServer) cleanupHook(t *testing.T, namespace string) []*unstructured.Unstructured {
	t.Helper()
	hooks := parse(t, s.pipe(t, "", "helm", "get", "hooks", "csi", "--namespace", namespace))
	return slices.DeleteFunc(hooks, func(o *unstructured.Unstructured) bool { return !strings.HasSuffix(o.GetName(), "-cleanup") })
}

// keepFromEviction changes a pod as the leader does.
func keepFromEviction(driver string) podChange {
	return func(pod *v1.Pod) {
		pod.Spec.Tolerations, pod.Annotations[move.TolerationsKey(driver)] = move.EndlessTolerations(pod.Spec.Tolerations)
	}
}

// runCleanupJob runs the program with the arguments and the token of the release's Job, once Helm has created that.
func (s apiServer) runCleanupJob(t *testing.T, namespace, driver string) {
	t.Helper()
	jobs := s.Client().BatchV1().Jobs(namespace)
	var job *batchv1.Job
	await(t, "Helm creates the Job", func() bool {
		list, err := jobs.List(t.Context(), metav1.ListOptions{})
		must(t, err)
		if len(list.Items) > 0 {
			job = &list.Items[0]
		}
		return job != nil
	})

	spec := job.Spec.Template.Spec
	s.wantOnlyTolerationChanges(t, s.clientOf(t, namespace, spec.ServiceAccountName), driver, false)

	// The check above has left pods with annotations that ha-sidecar did not write.
	pods := s.Client().CoreV1().Pods("shop")
	left, err := pods.List(t.Context(), metav1.ListOptions{})
	must(t, err)
	for _, pod := range left.Items {
		// The pods of earlier calls have none left, and the update of a large one takes long.
		if len(pod.Annotations) == 0 {
			continue
		}

		pod.Annotations = nil
		_, err := pods.Update(t.Context(), &pod, metav1.UpdateOptions{})
		must(t, err)
	}
	marked := s.createPod(t, keepFromEviction(driver))

	program, err := rig.Program("ha-sidecar")
	must(t, err)
	kubeconfig, err := s.ServiceAccountKubeconfig(t.Context(), namespace, spec.ServiceAccountName)
	must(t, err)
	if out, err := exec.CommandContext(t.Context(), program, append(spec.Containers[0].Args, "--kubeconfig="+kubeconfig)...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}

	restored, err := pods.Get(t.Context(), marked.Name, metav1.GetOptions{})
	must(t, err)
	if restored.Annotations[tolerationsPrefix+driver] != "" || restored.Spec.Tolerations[1].TolerationSeconds == nil {
		t.Errorf("the pod has the annotations %v and the tolerations %v", restored.Annotations, restored.Spec.Tolerations)
	}

	now := metav1.Now()
	job.Status = batchv1.JobStatus{StartTime: &now, CompletionTime: &now, Succeeded: 1, Conditions: []batchv1.JobCondition{
		{Type: batchv1.JobSuccessCriteriaMet, Status: "True"}, {Type: batchv1.JobComplete, Status: "True"},
	}}
	_, err = jobs.UpdateStatus(t.Context(), job, metav1.UpdateOptions{})
	must(t, err)
}

// No kubelet runs here, so the test takes the part of the Job's pod.
func TestUninstallAndOffRestoreTheTolerations(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	s.namespace(t, "shop")
	program, err := rig.Program("helm")
	must(t, err)

	for _, c := range []struct {
		name, chart, prefix, driver string
		values                      []string
	}{
		{"cluster", path(t), "", "cluster", cluster()},
		{"own", path(t), "", "csi.example.com", with()},
		{"injected", path(t), "", "csi.example.com", injectedValues("deployment.imageTest.enabled=false")},
		{"container", withoutPod(t, parentChart(t, "")), "ha-sidecar.", "csi.example.com", nil},
		{"switch", withoutPod(t, chartWithSwitch(t, includeWith(parentSettings+parentArgs))), "haSidecar.", "csi.example.com", switchedOn},
	} {
		upgrade := func(mode string) []string {
			return []string{"upgrade", "--install", "csi", c.chart, "--set", strings.Join(append(slices.Clone(c.values), c.prefix+"failover.mode="+mode), ",")}
		}
		wantCleanup := func(t *testing.T, args []string) {
			t.Helper()
			cmd := exec.CommandContext(t.Context(), program, append(args, "--namespace", c.name, "--kubeconfig="+s.Kubeconfig())...)
			var out strings.Builder
			cmd.Stderr = &out
			must(t, cmd.Start())

			s.runCleanupJob(t, c.name, c.driver)
			if err := cmd.Wait(); err != nil {
				t.Fatalf("%v: %s", err, &out)
			}

			left := s.pipe(t, "", "kubernetes/kubectl", "get", "clusterroles,validatingadmissionpolicies", "--output=name")
			if strings.Contains(left, "-cleanup") || strings.Contains(left, "-tolerations") {
				t.Errorf("a role or a policy is left among:\n%s", left)
			}
		}
		run := func(t *testing.T, args []string) { s.pipe(t, "", "helm", append(args, "--namespace", c.name)...) }

		t.Run(c.name, func(t *testing.T) {
			s.namespace(t, c.name)
			run(t, upgrade("observe"))
			if len(s.cleanupHook(t, c.name)) > 0 {
				t.Error("a release that has never enforced has the hook")
			}

			run(t, upgrade("enforce"))
			wantCleanup(t, upgrade("off"))

			run(t, upgrade("enforce"))
			wantCleanup(t, []string{"uninstall", "csi"})
		})
	}

	t.Run("the Job would lack the pull secret of a parent chart", func(t *testing.T) {
		s.namespace(t, "secret")
		chart := withoutPod(t, chartWithSwitch(t, includeWith(parentSettings+parentArgs+` "imagePullSecrets" (list "pull")`)))
		const secret = "{apiVersion: v1, kind: Secret, metadata: {name: pull}}"
		must(t, os.WriteFile(filepath.Join(chart, "templates", "secret.yaml"), []byte(secret), 0o600))

		for _, when := range []string{"install", "upgrade"} {
			s.pipe(t, "", "helm", when, "csi", chart, "--namespace=secret", "--set", strings.Join(switchedOn, ","), "--set=haSidecar.failover.mode=enforce")
			if hook := s.cleanupHook(t, "secret"); len(hook) > 0 {
				t.Errorf("after the %s, there is the hook %q", when, kinds(hook))
			}
		}
		s.pipe(t, "", "helm", "uninstall", "csi", "--namespace=secret")
	})
}

// withoutPod turns the sketch of a pod in a parent chart into a ConfigMap that can be installed.
func withoutPod(t *testing.T, chart string) string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(chart, "templates", "*.yaml"))
	must(t, err)
	text, err := os.ReadFile(files[0])
	must(t, err)

	_, containers, _ := strings.Cut(string(text), "  containers:\n")
	const configMap = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: controller}\ndata:\n  containers: |\n%s"
	must(t, os.WriteFile(files[0], fmt.Appendf(nil, configMap, containers), 0o600))
	return chart
}

func TestCleanupJobPatchesPodsOnlyUnderItsPolicy(t *testing.T) {
	t.Parallel()
	const noPolicies = "rbac.admissionPolicy=false"
	for _, c := range []struct {
		values       []string
		job, patches bool
	}{
		{cluster("cluster.cleanupJob=true"), true, true},
		{cluster("cluster.cleanupJob=true", noPolicies), true, false},
		{with("driver.cleanupJob=true"), true, true},
		{with("driver.cleanupJob=true", noPolicies), false, false},
		{with("failover.mode=enforce"), false, false},
	} {
		hook := slices.DeleteFunc(render(t, path(t), c.values...), func(o *unstructured.Unstructured) bool { return o.GetAnnotations()["helm.sh/hook"] == "" })
		got := [3]bool{hasObject(hook, "Job", "-cleanup"), slices.Contains(granted(t, hook), "pods: list patch"), hasObject(hook, "ValidatingAdmissionPolicy", "-cleanup")}
		if want := [3]bool{c.job, c.patches, c.patches}; got != want {
			t.Errorf("with %v, the Job, its right and its policy exist: %v, want %v", c.values, got, want)
		}
	}
}
