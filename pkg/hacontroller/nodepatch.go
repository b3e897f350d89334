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

// nodePatch is a JSON patch (RFC 6902) of a Node that is refused whole when
// anything that it replaces is not what it was made from. The rest of the Node
// may change meanwhile. Its agent and kube-controller-manager see to that all the
// time, most of all while many volumes leave it: a patch bound to the version
// would lose against them again and again.
type nodePatch struct {
	node           *v1.Node
	tests, changes []kube.PatchOp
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

// unchangedSince binds the patch to the version that was read after all: for a
// change that depends on the Node's status.
func (p *nodePatch) unchangedSince() {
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

// patchNode applies p. A Node that is not what p was made from is a conflict.
func (hac *HAController) patchNode(ctx context.Context, p *nodePatch) (*v1.Node, error) {
	var updated *v1.Node
	err := hac.write(ctx, func(ctx context.Context) (err error) {
		updated, err = kube.JSONPatch(ctx, hac.client.CoreV1().Nodes(), p.node.Name, slices.Concat(p.tests, p.changes)...)
		return err
	})
	if testFailed(err) {
		err = apierrors.NewConflict(v1.Resource("nodes"), p.node.Name, err)
	}
	return updated, err
}

// testFailed reports whether a test of a JSON patch did not hold. The API server
// answers that the request is invalid and names no field, as it does for what is
// really invalid.
func testFailed(err error) bool {
	var status apierrors.APIStatus
	if !apierrors.IsInvalid(err) || !errors.As(err, &status) {
		return false
	}
	details := status.Status().Details
	return details == nil || !slices.ContainsFunc(details.Causes, func(c metav1.StatusCause) bool { return c.Field != "" })
}
