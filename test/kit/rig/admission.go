package rig

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// AdmissionRule rejects an operation on a resource with Message unless the CEL expression Allow is true.
type AdmissionRule struct {
	Operation       admissionv1.OperationType
	Group, Resource string
	Allow, Message  string
}

// AddAdmissionRule creates a ValidatingAdmissionPolicy and its binding. They take effect after a short delay.
func (r *Rig) AddAdmissionRule(ctx context.Context, name string, rule AdmissionRule) error {
	client, meta := r.Client.AdmissionregistrationV1(), metav1.ObjectMeta{Name: name}
	match := admissionv1.RuleWithOperations{
		Operations: []admissionv1.OperationType{rule.Operation},
		Rule:       admissionv1.Rule{APIGroups: []string{rule.Group}, APIVersions: []string{"v1"}, Resources: []string{rule.Resource}},
	}
	_, err := client.ValidatingAdmissionPolicies().Create(ctx, &admissionv1.ValidatingAdmissionPolicy{
		ObjectMeta: meta,
		Spec: admissionv1.ValidatingAdmissionPolicySpec{
			MatchConstraints: &admissionv1.MatchResources{ResourceRules: []admissionv1.NamedRuleWithOperations{{RuleWithOperations: match}}},
			Validations:      []admissionv1.Validation{{Expression: rule.Allow, Message: rule.Message}},
		},
	}, metav1.CreateOptions{})
	if err != nil {
		return err
	}
	_, err = client.ValidatingAdmissionPolicyBindings().Create(ctx, &admissionv1.ValidatingAdmissionPolicyBinding{
		ObjectMeta: meta,
		Spec:       admissionv1.ValidatingAdmissionPolicyBindingSpec{PolicyName: name, ValidationActions: []admissionv1.ValidationAction{admissionv1.Deny}},
	}, metav1.CreateOptions{})
	return err
}

// DisableAdmissionRule deletes the rule's binding.
func (r *Rig) DisableAdmissionRule(ctx context.Context, name string) error {
	return r.Client.AdmissionregistrationV1().ValidatingAdmissionPolicyBindings().Delete(ctx, name, metav1.DeleteOptions{})
}

const podSecurityConfig = `apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins:
  - name: PodSecurity
    configuration:
      apiVersion: pod-security.admission.config.k8s.io/v1
      kind: PodSecurityConfiguration
      defaults: {enforce: %s}
      exemptions: {namespaces: [kube-system]}
`

// setPodSecurity gives the API servers Config.PodSecurity, through a directory that all nodes share.
func (r *Rig) setPodSecurity() error {
	if r.cfg.PodSecurity == "" {
		return nil
	}

	const name = "admission.yaml"
	r.cfg.ClusterArgs = append(slices.Clip(r.cfg.ClusterArgs), "kube-apiserver=--admission-control-config-file="+filepath.Join(nodeSecondDir, name))
	return os.WriteFile(filepath.Join(r.stateDirOf(SecondDriver), name), fmt.Appendf(nil, podSecurityConfig, r.cfg.PodSecurity), 0o600)
}
