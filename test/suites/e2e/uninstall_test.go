//go:build integration

package e2e

import (
	"context"
	"strings"
	"testing"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// kube-apiserver stops watching ConfigMaps for good once no policy has one as its parameter.
func TestUninstallLeavesOtherPoliciesWorking(t *testing.T) {
	t.Parallel()
	w := nodesWorld(t, func(cfg *rig.Config) {
		cfg.ClusterMode, cfg.ByHelm, cfg.Replicas, cfg.SidecarArgs = true, true, 1, nil
		cfg.Health, cfg.FeatureGates, cfg.Values = "none", "CSIVolumeHealth=false", []string{"failover.mode=observe"}
	})
	ctx := rig.Context(t, 2*testTimeout)
	rig.Must(t, w.Uninstall(ctx))
	// A policy that has come into force shows that the API server has seen the uninstall.
	rig.Must(t, w.AddAdmissionRule(ctx, "marker", rig.AdmissionRule{Operation: admissionv1.Create, Resource: "secrets", Allow: "object.metadata.name != 'marker'", Message: "marked"}))
	w.MustAwait(ctx, t, "the marker is denied", func() bool { return strings.Contains(w.trySecret(ctx, "marker"), "marked") })

	w.denySecretsByConfigMap(ctx, t, "listed")
	w.MustAwait(ctx, t, "the later policy reads its ConfigMap", func() bool { return strings.Contains(w.trySecret(ctx, "listed"), "it is listed") })
	if denial := w.trySecret(ctx, "other"); denial != "" {
		t.Errorf("a Secret that is not listed is denied: %s", denial)
	}

	t.Log("Helm adopts what it has kept. No pod of this installation needs to run.")
	_, err := w.Helm(ctx, "install", "ha", "deploy/kubernetes/ha-sidecar", "--values=deploy/kubernetes/example-cluster-values.yaml")
	rig.Must(t, err)
}

// trySecret returns why a Secret could not be created, or "".
func (w *world) trySecret(ctx context.Context, name string) string {
	secret := &v1.Secret{ObjectMeta: metav1.ObjectMeta{Name: name}}
	if _, err := w.Client.CoreV1().Secrets(rig.Namespace).Create(ctx, secret, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}); err != nil {
		return err.Error()
	}
	return ""
}

func (w *world) denySecretsByConfigMap(ctx context.Context, t *testing.T, name string) {
	t.Helper()
	meta, api := metav1.ObjectMeta{Name: "listed-secrets"}, w.Client.AdmissionregistrationV1()
	_, err := w.Client.CoreV1().ConfigMaps(rig.Namespace).Create(ctx, &v1.ConfigMap{ObjectMeta: meta, Data: map[string]string{name: ""}}, metav1.CreateOptions{})
	rig.Must(t, err)
	creation := admissionv1.RuleWithOperations{
		Operations: []admissionv1.OperationType{admissionv1.Create},
		Rule:       admissionv1.Rule{APIGroups: []string{""}, APIVersions: []string{"v1"}, Resources: []string{"secrets"}},
	}
	_, err = api.ValidatingAdmissionPolicies().Create(ctx, &admissionv1.ValidatingAdmissionPolicy{ObjectMeta: meta, Spec: admissionv1.ValidatingAdmissionPolicySpec{
		ParamKind:        &admissionv1.ParamKind{APIVersion: "v1", Kind: "ConfigMap"},
		MatchConstraints: &admissionv1.MatchResources{ResourceRules: []admissionv1.NamedRuleWithOperations{{RuleWithOperations: creation}}},
		Validations:      []admissionv1.Validation{{Expression: "!(object.metadata.name in params.data)", Message: "it is listed"}},
	}}, metav1.CreateOptions{})
	rig.Must(t, err)
	_, err = api.ValidatingAdmissionPolicyBindings().Create(ctx, &admissionv1.ValidatingAdmissionPolicyBinding{ObjectMeta: meta, Spec: admissionv1.ValidatingAdmissionPolicyBindingSpec{
		PolicyName: meta.Name, ValidationActions: []admissionv1.ValidationAction{admissionv1.Deny},
		ParamRef: &admissionv1.ParamRef{Name: meta.Name, Namespace: rig.Namespace, ParameterNotFoundAction: new(admissionv1.DenyAction)},
	}}, metav1.CreateOptions{})
	rig.Must(t, err)
}
