package hacontroller

import (
	"context"
	"errors"
	"slices"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/kube"
)

// nodePatch is a JSON patch that fails if any field it replaces has changed. Other fields may change:
// the kubelet and kube-controller-manager update a Node constantly while volumes leave it, so a
// precondition on the resource version would keep failing.
type nodePatch struct {
	node           *v1.Node
	tests, changes []kube.PatchOp
	subresources   []string
}

const (
	annotationsPath = "/metadata/annotations"
	taintsPath      = "/spec/taints"
)

func newNodePatch(node *v1.Node) *nodePatch {
	p := &nodePatch{node: node}
	p.tests = append(p.tests, kube.Test("/metadata/uid", string(node.UID)))
	if len(node.Annotations) == 0 {
		p.tests = append(p.tests, kube.Test(annotationsPath, nil))
		p.changes = append(p.changes, kube.Add(annotationsPath, map[string]string{}))
	}
	return p
}

// requireVersion makes the resource version a precondition, for changes that depend on the Node's
// status.
func (p *nodePatch) requireVersion() {
	p.tests = append(p.tests, kube.Test("/metadata/resourceVersion", p.node.ResourceVersion))
}

func (p *nodePatch) setAnnotation(key, value string) {
	p.testAnnotation(key)
	p.changes = append(p.changes, kube.Add(kube.AnnotationPath(key), value))
}

func (p *nodePatch) removeAnnotation(key string) {
	p.testAnnotation(key)
	if _, ok := p.node.Annotations[key]; ok {
		p.changes = append(p.changes, kube.Remove(kube.AnnotationPath(key)))
	}
}

func (p *nodePatch) testAnnotation(key string) {
	if old, ok := p.node.Annotations[key]; ok {
		p.tests = append(p.tests, kube.Test(kube.AnnotationPath(key), old))
	} else if len(p.node.Annotations) > 0 {
		p.tests = append(p.tests, kube.Test(kube.AnnotationPath(key), nil))
	}
}

// setTaints replaces the taints, which are one atomic list.
func (p *nodePatch) setTaints(taints []v1.Taint) {
	if len(p.node.Spec.Taints) == 0 {
		p.tests = append(p.tests, kube.Test(taintsPath, nil))
	} else {
		p.tests = append(p.tests, kube.Test(taintsPath, p.node.Spec.Taints))
	}
	if !slices.Equal(taints, p.node.Spec.Taints) {
		p.changes = append(p.changes, kube.Add(taintsPath, taints))
	}
}

// patchNode applies p, and returns a failed precondition as a conflict.
func (hac *HAController) patchNode(ctx context.Context, p *nodePatch) (*v1.Node, error) {
	var updated *v1.Node
	err := hac.write(ctx, func(ctx context.Context) (err error) {
		updated, err = kube.JSONPatchOf(ctx, hac.client.CoreV1().Nodes(), p.node.Name, p.subresources, slices.Concat(p.tests, p.changes))
		return err
	})
	if testFailed(err) {
		err = apierrors.NewConflict(v1.Resource("nodes"), p.node.Name, err)
	}
	return updated, err
}

// testFailed reports whether a JSON patch failed a test. The API server then returns Invalid without
// naming a field, unlike for a validation error. So does an admission policy.
func testFailed(err error) bool {
	var status apierrors.APIStatus
	if !apierrors.IsInvalid(err) || !errors.As(err, &status) || byAdmission.MatchString(err.Error()) {
		return false
	}
	details := status.Status().Details
	return details == nil || !slices.ContainsFunc(details.Causes, func(c metav1.StatusCause) bool { return c.Field != "" })
}
