//go:build integration

package dropin

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/yaml"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

const crossNamespace = "CrossNamespaceVolumeDataSource=true"

// grantCRD defines the Gateway API's ReferenceGrant, without its validation.
const grantCRD = `
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: referencegrants.gateway.networking.k8s.io
  annotations: {api-approved.kubernetes.io: unapproved}
spec:
  group: gateway.networking.k8s.io
  names: {kind: ReferenceGrant, plural: referencegrants}
  scope: Namespaced
  versions:
    - {name: v1beta1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
`

const grant = `
apiVersion: gateway.networking.k8s.io/v1beta1
kind: ReferenceGrant
metadata: {name: clones}
spec:
  from: [{group: "", kind: PersistentVolumeClaim, namespace: default}]
  to: [{group: "", kind: PersistentVolumeClaim}]
`

func TestCloneFromAnotherNamespaceNeedsAGrant(t *testing.T) {
	c := &comparison{world: startWorld(t, func(cfg *rig.Config) {
		cfg.FeatureGates = crossNamespace
		cfg.Values = append(cfg.Values, "sidecar.extraArgs={--feature-gates="+crossNamespace+"}")
	})}
	c.must(c.create(schema.GroupVersionResource{Group: "apiextensions.k8s.io", Version: "v1", Resource: "customresourcedefinitions"}, "", grantCRD))
	s := c.begin("source", setting{})
	c.startSidecars("--feature-gates=" + crossNamespace)
	for u, refusal := range map[*user]string{s.ours: "no ReferenceGrant", s.theirs: "isn't allowed"} {
		u.createClaim(original)
		_, err := c.NewClaim(c.ctx, u.name(), u.name(), func(claim *v1.PersistentVolumeClaim) {
			claim.Spec.Resources.Requests[v1.ResourceStorage] = claimSize
			claim.Spec.DataSourceRef = &v1.TypedObjectReference{Kind: "PersistentVolumeClaim", Name: u.claimName(original), Namespace: &u.side.namespace}
		})
		c.must(err)
		c.MustAwait(c.ctx, t, u.name()+" is refused", func() bool { return c.HasEvent(u.name(), "ProvisioningFailed", refusal) })

		c.must(c.create(schema.GroupVersionResource{Group: "gateway.networking.k8s.io", Version: "v1beta1", Resource: "referencegrants"}, u.side.namespace, grant))
		_, err = c.AwaitBound(c.ctx, rig.Namespace, u.name())
		c.must(err)
	}
}

func (w *world) create(resource schema.GroupVersionResource, namespace, manifest string) error {
	object := &unstructured.Unstructured{}
	if err := yaml.Unmarshal([]byte(manifest), object); err != nil {
		return err
	}
	_, err := w.Dynamic.Resource(resource).Namespace(namespace).Create(w.ctx, object, metav1.CreateOptions{})
	return err
}
