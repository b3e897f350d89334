package rig

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

// Release is a version of ha-sidecar: a program in bin/ and its chart, relative to the repository root.
type Release struct{ Program, Chart string }

// Current is the version in the working tree.
var Current = Release{Program: "ha-sidecar", Chart: filepath.Join("deploy", "kubernetes", "ha-sidecar")}

// Upgrade replaces the installed release like helm upgrade, deleting objects that only the old chart has.
// It affects later calls of StartSidecar, not running replicas.
func (r *Rig) Upgrade(ctx context.Context, to Release) error {
	old := r.chart
	r.release = to
	if err := r.applyCharts(ctx); err != nil {
		return err
	}
	for _, obj := range old.objects {
		same := func(o *unstructured.Unstructured) bool {
			return o.GetKind() == obj.GetKind() && o.GetName() == obj.GetName() && o.GetNamespace() == obj.GetNamespace()
		}
		if isWorkload(obj) || slices.ContainsFunc(r.chart.objects, same) {
			continue
		}
		resource, err := r.resource(obj)
		if err != nil {
			return err
		}
		if err := resource.Delete(ctx, obj.GetName(), metav1.DeleteOptions{}); err != nil && !apierrors.IsNotFound(err) {
			return fmt.Errorf("deleting %s %s, which the new chart does not have: %w", obj.GetKind(), obj.GetName(), err)
		}
	}
	return nil
}
