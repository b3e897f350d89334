//go:build integration

package chart

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/cmd/ha-sidecar/app"
	"github.com/ha-sidecar/ha-sidecar/test/kit/testcluster"
)

func TestImageTestPassesOnlyIfTheProgramAcceptsAllFlags(t *testing.T) {
	t.Parallel()
	var job batchv1.Job
	read(t, parse(t, renderWithValues(t, injected(t, diskDriver(t), "-o=values"))), "Job", &job)
	test := job.Spec.Template.Spec.Containers[0]
	if test.Image != "ha-sidecar:test" || job.Annotations["helm.sh/hook"] != "pre-install,pre-upgrade" || !slices.Contains(test.Args, "--attacher-timeout=600s") {
		t.Fatalf("the hook %v runs %s with %q", job.Annotations, test.Image, test.Args)
	}

	if code := app.Main(t.Context(), test.Args, io.Discard, t.Output()); code != 0 {
		t.Errorf("the test exits with %d for %q", code, test.Args)
	}
	for _, wrong := range []string{"--of-a-later-version", "--fence=bogus", "--failover-mode=on", "--feature-gates=Vendor=true", "--logging-format=xml"} {
		args := slices.Insert(slices.Clone(test.Args), len(test.Args)-1, wrong)
		if app.Main(t.Context(), args, io.Discard, io.Discard) == 0 {
			t.Errorf("the test passes with %s", wrong)
		}
	}
}

func TestImageTestHasThePullSecretsOfTheChartAndOfTheDriver(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ ofChart, ofDriver, want string }{
		{`[{"name":"a"}]`, `[]`, "[{a}]"},
		{`null`, `[{"name":"b"}]`, "[{b}]"},
		{`[{"name":"a"},{"name":"b"}]`, `[{"name":"b"}]`, "[{a} {b}]"},
		{`[]`, `null`, "[]"},
	} {
		var job batchv1.Job
		read(t, render(t, path(t), injectedValues("imagePullSecrets="+c.ofChart, "deployment.imagePullSecrets="+c.ofDriver)...), "Job", &job)
		if got := fmt.Sprint(job.Spec.Template.Spec.ImagePullSecrets); got != c.want {
			t.Errorf("with %s and %s, the Job has %s, want %s", c.ofChart, c.ofDriver, got, c.want)
		}
	}
}

// No kubelet runs here, so the test writes the status of the nodes and pods.
func TestImageTestLeavesANodeThatHasJustDied(t *testing.T) {
	started, err := testcluster.Start(t.Context(), testcluster.Config{})
	must(t, err)
	t.Cleanup(func() { must(t, started.Stop()) })
	t.Setenv("KUBECONFIG", started.Kubeconfig())
	s := apiServer{started}

	cases := map[string]string{
		"all-taints": `[{operator: Exists}]`,
		"by-key":     `[{key: dedicated, operator: Exists}, {key: node.kubernetes.io/unreachable, operator: Exists}]`,
		"by-effect":  `[{effect: NoSchedule, operator: Exists}, {effect: NoExecute, operator: Exists}]`,
		"by-default": `[{key: dedicated, operator: Exists}]`,
	}

	// The driver runs on the node that dies, so the test's pod prefers it.
	s.createDedicatedNode(t, "dying")
	s.createDedicatedNode(t, "alive")
	for namespace, tolerations := range cases {
		s.startImageTest(t, namespace, "dying", tolerations)
	}
	for namespace := range cases {
		s.awaitImageTestPod(t, namespace, "dying")
	}

	s.setNodeReady(t, "dying", v1.ConditionUnknown)
	for namespace := range cases {
		pod := s.awaitImageTestPod(t, namespace, "alive")
		pod.Status.Phase = v1.PodSucceeded
		_, err := s.Client().CoreV1().Pods(namespace).UpdateStatus(t.Context(), pod, metav1.UpdateOptions{})
		must(t, err)
	}
	for namespace := range cases {
		pipe(t, "", "kubernetes/kubectl", "wait", "jobs", "--all", "--for=condition=Complete", "--namespace="+namespace)
	}
}

// createDedicatedNode creates a Ready node that only takes the pods which tolerate the taint dedicated.
func (s apiServer) createDedicatedNode(t *testing.T, name string) {
	t.Helper()
	const node = `---
{apiVersion: v1, kind: Node, metadata: {name: %s, labels: {kubernetes.io/os: linux}},
 spec: {taints: [{key: dedicated, effect: NoSchedule}]}, status: {allocatable: {cpu: 8, memory: 8Gi, pods: 20}}}`
	pipe(t, fmt.Sprintf(node, name), "kubernetes/kubectl", "create", "--filename=-")
	s.setNodeReady(t, name, v1.ConditionTrue)

	await(t, "the node has lost the taint not-ready", func() bool {
		created, err := s.Client().CoreV1().Nodes().Get(t.Context(), name, metav1.GetOptions{})
		must(t, err)
		return len(created.Spec.Taints) == 1
	})
}

func (s apiServer) setNodeReady(t *testing.T, name string, status v1.ConditionStatus) {
	t.Helper()
	patch := fmt.Appendf(nil, `{"status": {"conditions": [{"type": "Ready", "status": %q}]}}`, status)
	_, err := s.Client().CoreV1().Nodes().PatchStatus(t.Context(), name, patch)
	must(t, err)
}

// startImageTest creates a Ready pod of the driver, and then the Job that Helm renders for that pod.
func (s apiServer) startImageTest(t *testing.T, namespace, node, tolerations string) {
	t.Helper()
	const driverPod = `---
{apiVersion: v1, kind: Pod, metadata: {name: driver, namespace: %s},
 spec: {serviceAccountName: csi-controller, nodeName: %s, tolerations: %s, containers: [{name: driver, image: driver}]}}`
	objects := fmt.Sprintf(prerequisites, namespace, "csi-controller") + fmt.Sprintf(driverPod, namespace, node, tolerations)
	pipe(t, objects, "kubernetes/kubectl", "create", "--namespace="+namespace, "--filename=-")
	pipe(t, "", "kubernetes/kubectl", "patch", "pod", "driver", "--namespace="+namespace, "--subresource=status",
		`--patch={"status": {"conditions": [{"type": "Ready", "status": "True"}]}}`)

	job := pipe(t, "", "helm", "template", "csi", path(t), "--namespace="+namespace, "--dry-run=server",
		"--show-only=templates/imagetest.yaml", "--set="+strings.Join(injectedValues(), ","))
	pipe(t, job, "kubernetes/kubectl", "create", "--filename=-")
}

func (s apiServer) awaitImageTestPod(t *testing.T, namespace, node string) (pod *v1.Pod) {
	t.Helper()
	await(t, fmt.Sprintf("the image test in %s has a pod on node %s", namespace, node), func() bool {
		onNode := metav1.ListOptions{LabelSelector: batchv1.JobNameLabel, FieldSelector: "spec.nodeName=" + node}
		pods, err := s.Client().CoreV1().Pods(namespace).List(t.Context(), onNode)
		must(t, err)
		if len(pods.Items) > 0 {
			pod = &pods.Items[0]
		}
		return pod != nil
	})
	return pod
}
