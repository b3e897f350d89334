package app

import (
	"errors"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"
	v1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/yaml"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/component-helpers/auth/rbac/validation"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

type attributes = *authorizationv1.ResourceAttributes

// reviewer answers access reviews.
func reviewer(allows func(attributes) bool) *fake.Clientset {
	client := &fake.Clientset{}
	client.AddReactor("create", "selfsubjectaccessreviews", func(action clienttesting.Action) (bool, runtime.Object, error) {
		review := action.(clienttesting.CreateAction).GetObject().(*authorizationv1.SelfSubjectAccessReview)
		review.Status.Allowed = allows(review.Spec.ResourceAttributes)
		return true, review, nil
	})
	return client
}

// grantsOf returns what a rendered manifest allows a ServiceAccount.
func grantsOf(t *testing.T, manifest, account string) func(attributes) bool {
	t.Helper()
	file, err := os.Open("../../../deploy/kubernetes/" + manifest)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	type roleOrBinding struct {
		rbacv1.RoleBinding
		Rules []rbacv1.PolicyRule
	}
	var objects []roleOrBinding
	for decoder := yaml.NewYAMLToJSONDecoder(file); !errors.Is(err, io.EOF); {
		var object roleOrBinding
		if err = decoder.Decode(&object); err != nil && !errors.Is(err, io.EOF) {
			t.Fatal(err)
		}
		objects = append(objects, object)
	}
	rules := map[string][]rbacv1.PolicyRule{} // by namespace
	for _, binding := range objects {
		for _, role := range objects {
			if role.Kind == binding.RoleRef.Kind && role.Name == binding.RoleRef.Name && slices.ContainsFunc(binding.Subjects, func(s rbacv1.Subject) bool { return s.Name == account }) {
				rules[binding.Namespace] = append(rules[binding.Namespace], role.Rules...)
			}
		}
	}
	return func(a attributes) bool {
		covered, _ := validation.Covers(slices.Concat(rules[""], rules[a.Namespace]), []rbacv1.PolicyRule{
			{Verbs: []string{a.Verb}, APIGroups: []string{a.Group}, Resources: []string{strings.TrimSuffix(a.Resource+"/"+a.Subresource, "/")}, ResourceNames: strings.Fields(a.Name)},
		})
		return covered
	}
}

func TestChartGrantsAllThatStatusAsksFor(t *testing.T) {
	r := sidecarReporter(t, "--failover-mode=enforce")
	r.namespace, r.clients.Reviews = "csi-example", reviewer(grantsOf(t, "ha-sidecar.yaml", "csi-ha-sidecar"))
	r.wantProblems(t, "")
	synctest.Test(t, func(t *testing.T) {
		f := newClusterFixture(t)
		f.start("--failover-mode=enforce")
		f.reporter.namespace = "ha-sidecar"
		f.reporter.clients.Reviews = reviewer(grantsOf(t, "ha-sidecar-cluster.yaml", "ha-sidecar"))
		f.reporter.wantProblems(t, "")
		f.reporter.clients.Reviews = reviewer(grantsOf(t, "ha-sidecar-cluster.yaml", "ha-sidecar-node-monitor"))
		f.reporter.wantProblems(t, strings.Repeat("MissingPermission ", 5)+"MissingPermission? MissingPermission")
	})
}

func TestOnlyPermissionsInUseAreMissed(t *testing.T) {
	for _, c := range []struct {
		flags, denied string
		want          []string
	}{
		{"--failover-mode=enforce", "pods/eviction", []string{"MissingPermission", "may not create pods/eviction (for moving pods) | grant that"}},
		{"--failover-mode=observe", "pods/eviction", []string{"NotEnforcing"}},
		{"--failover-mode=observe", "poddisruptionbudgets/", []string{"MissingPermission NotEnforcing", "list poddisruptionbudgets.policy, watch poddisruptionbudgets.policy (for failover)"}},
		{"--failover-mode=off", "poddisruptionbudgets/", []string{"NotEnforcing"}},
		{"--failover-mode=enforce", "configmaps/", []string{"MissingPermission MissingPermission?", "update configmaps in csi (for provisioner)", "(for keeping the history of outages)"}},
		{"--controllers=*,-provisioner", "configmaps/", []string{"NotEnforcing"}},
	} {
		r := sidecarReporter(t, c.flags)
		r.clients.Reviews = reviewer(func(a attributes) bool { return a.Resource+"/"+a.Subresource != c.denied })
		r.wantProblems(t, c.want[0], c.want[1:]...)
	}
}

func TestConfigMapsOfThePowerFenceAreChecked(t *testing.T) {
	r := sidecarReporter(t, "--failover-mode=observe")
	r.clients.Reviews = reviewer(func(a attributes) bool { return a.Name == "" })
	problems := r.checkPermissions(t.Context(), nil, &controllers{fences: []fence{{kind: powerFence}}})
	for _, want := range []string{"get configmaps/ha-sidecar-power-stopped in csi", "update configmaps/ha-sidecar-power-proofs", "update configmaps/ha-sidecar-power-offs"} {
		if len(problems) != 1 || !strings.Contains(problems[0].Message, want) {
			t.Errorf("the problems are %v, want %q", problems, want)
		}
	}
}

func TestConfigMapOfTheNetworkFenceIsChecked(t *testing.T) {
	r := sidecarReporter(t, "--failover-mode=observe")
	r.clients.Reviews = reviewer(func(a attributes) bool { return a.Name == "" })
	denials := r.checkPermissions(t.Context(), nil, &controllers{fences: []fence{{kind: networkFence}}})
	if len(denials) != 1 || !strings.Contains(denials[0].Message, "update configmaps/ha-sidecar-fences-"+r.drivers.Name()) {
		t.Errorf("the denials are %v", denials)
	}
}

func TestFailedCheckOfPermissionsIsAProblem(t *testing.T) {
	r, client := sidecarReporter(t, "--failover-mode=enforce"), &fake.Clientset{}
	client.AddReactor("*", "*", func(clienttesting.Action) (bool, runtime.Object, error) { return true, nil, errors.New("etcd is down") })
	r.clients.Reviews = client
	r.wantProblems(t, "MissingPermission", "could not check its permissions: etcd is down")
}

func TestPolicyAgainstTheHoldIsFoundByADryRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newClusterFixture(t)
		other, hold := v1.Taint{Key: "gpu", Effect: v1.TaintEffectNoSchedule}, v1.Taint{Key: volume.HoldKey(volume.ClusterName), Effect: v1.TaintEffectNoSchedule}
		fakeapi.Edit(f.api, "", "n3", func(node *v1.Node) { node.Spec.Taints = []v1.Taint{other} })
		f.api.Admit = func(_, obj fakeapi.Object) error {
			if node, isNode := obj.(*v1.Node); isNode && slices.Equal(node.Spec.Taints, []v1.Taint{other, hold}) {
				return apierrors.NewForbidden(v1.Resource("nodes"), node.Name, errors.New("policy known-taints denied the request"))
			}
			return nil
		}
		f.start("--failover-mode=enforce")
		f.wait(time.Second)
		f.reporter.wantProblems(t, "MissingPermission", "could not hold node n3", "known-taints", "exempt its ServiceAccount")
		for _, action := range f.api.Actions() {
			if patch, isPatch := action.(clienttesting.PatchActionImpl); isPatch && action.Matches("patch", "nodes") && len(patch.PatchOptions.DryRun) == 0 {
				t.Errorf("status has changed a Node: %s", patch.Patch)
			}
		}
	})
}

func TestGaugesShowAMissingPermission(t *testing.T) {
	const problem = `setup_problems{code="MissingPermission"} 1`
	synctest.Test(t, func(t *testing.T) {
		f := newClusterFixture(t)
		f.start("--failover-mode=enforce", withEndpoint)
		f.reporter.clients.Reviews = reviewer(func(a attributes) bool { return a.Subresource != "eviction" })
		f.wait(denialsInterval)
		f.reporter.wantSample(t, problem, true)
		if checks := f.reporter.processCaveats(f.reporter.built); len(checks) != 1 {
			t.Errorf("the forecasts get %d checks, want that of the denial", len(checks))
		}
		f.reporter.clients.Reviews = reviewer(func(attributes) bool { return true })
		f.reporter.wantProblems(t, "")
		f.reporter.wantSample(t, problem, false)
	})
}
