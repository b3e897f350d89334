//go:build integration

package chart

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/ha-sidecar/ha-sidecar/test/kit/testcluster"
)

const tolerationsPrefix = "tolerations.ha-sidecar.io/"

// apiServer is a control plane without controllers, in which no pod ever runs. Each release has its own namespace.
type apiServer struct{ *testcluster.Cluster }

func startAPIServer(t *testing.T) apiServer {
	t.Helper()
	started, err := testcluster.Start(t.Context(), testcluster.Config{Without: []string{"kube-controller-manager", "kube-scheduler"}})
	must(t, err)
	t.Cleanup(func() { must(t, started.Stop()) })
	return apiServer{started}
}

// pipe runs helm or kubectl against this API server. A parallel test cannot set KUBECONFIG.
func (s apiServer) pipe(t *testing.T, input, program string, args ...string) string {
	t.Helper()
	return pipe(t, input, program, append(args, "--kubeconfig="+s.Kubeconfig())...)
}

// namespace creates a namespace with the ServiceAccounts default and csi-controller.
func (s apiServer) namespace(t *testing.T, name string) {
	t.Helper()
	s.pipe(t, fmt.Sprintf(`---
{apiVersion: v1, kind: List, items: [{apiVersion: v1, kind: Namespace, metadata: {name: %[1]s}},
  {apiVersion: v1, kind: ServiceAccount, metadata: {name: default, namespace: %[1]s}},
  {apiVersion: v1, kind: ServiceAccount, metadata: {name: csi-controller, namespace: %[1]s}}]}`, name), "kubernetes/kubectl", "create", "--filename=-")
}

func (s apiServer) install(t *testing.T, namespace, release string, values []string) {
	t.Helper()
	s.pipe(t, "", "helm", "upgrade", "--install", release, path(t), "--namespace", namespace, "--no-hooks", "--set", strings.Join(values, ","))
}

func (s apiServer) clientOf(t *testing.T, namespace, account string) kubernetes.Interface {
	t.Helper()
	kubeconfig, err := s.ServiceAccountKubeconfig(t.Context(), namespace, account)
	must(t, err)
	config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	must(t, err)

	config.QPS = -1
	client, err := kubernetes.NewForConfig(config)
	must(t, err)
	return client
}

// grantOnPods gives the account csi-controller a role of the driver's own, in the namespace of createPod.
func (s apiServer) grantOnPods(t *testing.T, namespace string, verbs ...string) {
	t.Helper()
	meta := metav1.ObjectMeta{Name: namespace}
	_, err := s.Client().RbacV1().Roles("shop").Create(t.Context(), &rbacv1.Role{
		ObjectMeta: meta, Rules: []rbacv1.PolicyRule{{APIGroups: []string{""}, Resources: []string{"pods"}, Verbs: verbs}},
	}, metav1.CreateOptions{})
	must(t, err)

	_, err = s.Client().RbacV1().RoleBindings("shop").Create(t.Context(), &rbacv1.RoleBinding{
		ObjectMeta: meta, RoleRef: rbacv1.RoleRef{Kind: "Role", Name: meta.Name},
		Subjects: []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Namespace: namespace, Name: "csi-controller"}},
	}, metav1.CreateOptions{})
	must(t, err)
}

// podChange is a change of a pod, before it is created or in a patch.
type podChange func(*v1.Pod)

// createPod creates a pod whose first two tolerations are those of a failed node.
func (s apiServer) createPod(t *testing.T, changes ...podChange) *v1.Pod {
	t.Helper()
	pod := &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			GenerateName: "db-", Labels: map[string]string{"app": "db"}, Annotations: map[string]string{"owner": "shop"}, Finalizers: []string{"example.com/a"},
		},
		Spec: v1.PodSpec{NodeName: "node-1", Containers: []v1.Container{{Name: "db", Image: "db"}}, Tolerations: []v1.Toleration{
			{Key: v1.TaintNodeNotReady, Operator: v1.TolerationOpExists, Effect: v1.TaintEffectNoExecute, TolerationSeconds: new(int64(300))},
			{Key: v1.TaintNodeUnreachable, Operator: v1.TolerationOpExists, Effect: v1.TaintEffectNoExecute, TolerationSeconds: new(int64(0))},
			{Key: "dedicated", Value: "db", Effect: v1.TaintEffectNoSchedule},
		}},
	}
	for _, change := range changes {
		change(pod)
	}

	pod, err := s.Client().CoreV1().Pods("shop").Create(t.Context(), pod, metav1.CreateOptions{})
	must(t, err)
	return pod
}

func seconds(index int, value *int64) podChange {
	return func(pod *v1.Pod) { pod.Spec.Tolerations[index].TolerationSeconds = value }
}

func mark(driver string) podChange {
	return func(pod *v1.Pod) { pod.Annotations[tolerationsPrefix+driver] = "[300,0]" }
}

func prevent(driver string) podChange {
	return func(pod *v1.Pod) {
		mark(driver)(pod)
		seconds(0, nil)(pod)
		seconds(1, nil)(pod)
	}
}

func allow(driver string) podChange {
	return func(pod *v1.Pod) {
		delete(pod.Annotations, tolerationsPrefix+driver)
		seconds(0, new(int64(300)))(pod)
		seconds(1, new(int64(0)))(pod)
	}
}

func newImage(pod *v1.Pod) { pod.Spec.Containers[0].Image = "other" }

// enlarge gives a pod 50 tolerations, and nearly as large a spec and as many annotations as the API server stores.
func enlarge(pod *v1.Pod) {
	for i := len(pod.Spec.Tolerations); i < 50; i++ {
		pod.Spec.Tolerations = append(pod.Spec.Tolerations, v1.Toleration{
			Key: fmt.Sprintf("example.com/%060d", i), Operator: v1.TolerationOpExists, Effect: v1.TaintEffectNoExecute, TolerationSeconds: new(int64(1) << 62),
		})
	}
	for i := range 2000 {
		pod.Annotations[fmt.Sprintf("example.com/%d", i)] = strings.Repeat("a", 100)
		pod.Spec.Containers[0].Env = append(pod.Spec.Containers[0].Env, v1.EnvVar{Name: fmt.Sprintf("V%d", i), Value: strings.Repeat("a", 300)})
	}
}

// patchPod is a dry run of a patch that makes these changes.
func patchPod(t *testing.T, client kubernetes.Interface, pod *v1.Pod, changes ...podChange) error {
	t.Helper()
	changed := pod.DeepCopy()
	for _, change := range changes {
		change(changed)
	}

	before, err := json.Marshal(pod)
	must(t, err)
	after, err := json.Marshal(changed)
	must(t, err)
	patch, err := strategicpatch.CreateTwoWayMergePatch(before, after, pod)
	must(t, err)

	_, err = client.CoreV1().Pods(pod.Namespace).Patch(t.Context(), pod.Name, types.StrategicMergePatchType, patch, metav1.PatchOptions{DryRun: dryRun})
	return err
}

// await waits until the API server has loaded the roles and policies of a release.
func await(t *testing.T, what string, done func() bool) {
	t.Helper()
	if err := wait.PollUntilContextTimeout(t.Context(), 100*time.Millisecond, time.Minute, true, func(context.Context) (bool, error) { return done(), nil }); err != nil {
		t.Fatalf("waiting until %s: %v", what, err)
	}
}

// wantOnlyTolerationChanges checks what client may do to pods. Unless it enforces, it may only restore tolerations.
func (s apiServer) wantOnlyTolerationChanges(t *testing.T, client kubernetes.Interface, driver string, enforces bool) {
	t.Helper()
	plain, marked := s.createPod(t), s.createPod(t, prevent(driver))
	forever := s.createPod(t, seconds(0, nil), seconds(1, nil))
	await(t, "the policy is in force", func() bool {
		return deniedByPolicy(patchPod(t, client, plain, newImage)) && enforces == (patchPod(t, client, plain, prevent(driver)) == nil)
	})

	want := func(allowed bool, what string, pod *v1.Pod, changes ...podChange) {
		t.Helper()
		if err := patchPod(t, client, pod, changes...); allowed != (err == nil) || allowed == deniedByPolicy(err) {
			t.Errorf("%s: want it allowed: %v, got %v", what, allowed, err)
		}
	}
	want(enforces, "removing the seconds", plain, prevent(driver))
	want(enforces, "removing them from one toleration", plain, mark(driver), seconds(1, nil))
	want(enforces, "removing them from a large pod", s.createPod(t, enlarge), prevent(driver))
	want(enforces, "removing them from a pod that is marked already", s.createPod(t, mark(driver)), prevent(driver))
	want(enforces, "the annotation alone", forever, mark(driver))
	want(true, "restoring them", marked, allow(driver))
	want(true, "restoring them on a large pod", s.createPod(t, enlarge, prevent(driver)), allow(driver))
	want(true, "removing the annotation after a user has restored them", s.createPod(t, mark(driver)), allow(driver))
	want(false, "removing them without the annotation", plain, seconds(0, nil))
	want(false, "setting them without the annotation", forever, allow(driver))
	want(false, "setting them together with the annotation", forever, allow(driver), mark(driver))
	replica := s.createPod(t, func(p *v1.Pod) {
		p.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: "db", UID: "db", Controller: new(true)}}
	})
	want(enforces, "the deadline of a replica", replica, mark(driver), func(p *v1.Pod) { p.Spec.ActiveDeadlineSeconds = new(int64(1)) })
	want(false, "a later deadline", replica, func(p *v1.Pod) { p.Spec.ActiveDeadlineSeconds = new(int64(3600)) })
	want(false, "another number", s.createPod(t, mark(driver)), seconds(0, new(int64(30))))
	want(false, "removing them for another driver", plain, prevent("other"))
	want(false, "restoring them for another driver", s.createPod(t, prevent("other")), allow("other"))

	for what, change := range map[string]podChange{
		"an image":             newImage,
		"a new label":          func(p *v1.Pod) { p.Labels["role"] = "primary" },
		"no labels":            func(p *v1.Pod) { p.Labels = nil },
		"a new annotation":     func(p *v1.Pod) { p.Annotations["ha-sidecar.io/allow-unsafe-volumes"] = "true" },
		"a changed annotation": func(p *v1.Pod) { p.Annotations["owner"] = "other" },
		"a removed annotation": func(p *v1.Pod) { delete(p.Annotations, "owner") },
		"a longer name":        mark(driver + ".other"),
		"a new toleration": func(p *v1.Pod) {
			p.Spec.Tolerations = append(p.Spec.Tolerations, v1.Toleration{Operator: v1.TolerationOpExists})
		},
		"reordered tolerations": func(p *v1.Pod) { slices.Reverse(p.Spec.Tolerations) },
		"activeDeadlineSeconds": func(p *v1.Pod) { p.Spec.ActiveDeadlineSeconds = new(int64(1)) },
		"a new finalizer":       func(p *v1.Pod) { p.Finalizers = append(p.Finalizers, "example.com/b") },
		"no finalizers":         func(p *v1.Pod) { p.Finalizers = nil },
		"another generateName":  func(p *v1.Pod) { p.GenerateName = "other-" },
		"an owner": func(p *v1.Pod) {
			p.OwnerReferences = []metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: "a", UID: "a"}}
		},
	} {
		want(false, what, plain, change)
		want(false, what+" while removing", plain, prevent(driver), change)
		want(false, what+" while restoring", marked, allow(driver), change)
	}
}

func TestAccountChangesOnlyTheTolerationSecondsOfPods(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	s.namespace(t, "shop")
	const enforce = "failover.mode=enforce"

	for _, c := range []struct {
		namespace, account, driver string
		values                     func(...string) []string
	}{
		{"cluster", "csi-ha-sidecar", "cluster", cluster},
		{"own", "csi-ha-sidecar", "csi.example.com", with},
		{"injected", "csi-controller", "csi.example.com", injectedValues},
	} {
		t.Run(c.namespace, func(t *testing.T) {
			s.namespace(t, c.namespace)
			s.install(t, c.namespace, "csi", c.values(enforce))
			client := s.clientOf(t, c.namespace, c.account)
			s.wantOnlyTolerationChanges(t, client, c.driver, true)

			s.install(t, c.namespace, "csi", c.values("failover.mode=observe"))
			s.wantOnlyTolerationChanges(t, client, c.driver, false)

			s.install(t, c.namespace, "csi", c.values(enforce, "rbac.admissionPolicy=false"))
			await(t, "the right is gone", func() bool {
				err := patchPod(t, client, s.createPod(t), newImage)
				return apierrors.IsForbidden(err) && !deniedByPolicy(err)
			})
		})
	}

	t.Run("two drivers share an account", func(t *testing.T) {
		s.namespace(t, "shared")
		s.install(t, "shared", "a", injectedValues(enforce, "driver.name=A.example.com"))
		s.install(t, "shared", "b", injectedValues("driver.name=b.example.com"))
		client := s.clientOf(t, "shared", "csi-controller")
		s.wantOnlyTolerationChanges(t, client, "b.example.com", false)
		s.wantOnlyTolerationChanges(t, client, "a.example.com", true)
	})

	t.Run("a driver that may update pods keeps its rights", func(t *testing.T) {
		s.namespace(t, "updater")
		s.grantOnPods(t, "updater", "patch", "update")
		s.install(t, "updater", "csi", injectedValues(enforce))
		client := s.clientOf(t, "updater", "csi-controller")

		elsewhere := s.createPod(t)
		elsewhere.ObjectMeta = metav1.ObjectMeta{Name: "db", Namespace: "updater"}
		elsewhere, err := s.Client().CoreV1().Pods("updater").Create(t.Context(), elsewhere, metav1.CreateOptions{})
		must(t, err)
		await(t, "the policy limits it outside its role's namespace", func() bool { return deniedByPolicy(patchPod(t, client, elsewhere, newImage)) })
		must(t, patchPod(t, client, s.createPod(t), newImage))
	})

	t.Run("a driver that may only patch pods gets neither the policy nor the role", func(t *testing.T) {
		s.namespace(t, "patcher")
		s.grantOnPods(t, "patcher", "patch")
		s.install(t, "patcher", "csi", injectedValues(enforce))
		wantPodPatches(t, parse(t, s.pipe(t, "", "helm", "get", "manifest", "csi", "--namespace=patcher")), false)
	})
}
