package fencetest

import (
	"context"
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/internal/election/coverage"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// declare annotates a class whose fence has just passed, unless that is its user's decision.
func (r *run) declare(ctx context.Context, t *test) error {
	// Beside a driver, a flag declares the fence.
	if !t.isPassStored || t.declared == t.kind || t.installed.Lease != coverage.ClusterLease {
		return nil
	}

	if metav1.HasAnnotation(t.class.ObjectMeta, classfence.Annotation) || t.flaggedKind() != "" {
		r.Say("StorageClass %s keeps its declaration. To use the %s fence, change its annotation %s, or its entry in cluster.fences.", t.class.Name, t.kind, classfence.Annotation)
		return nil
	}

	// The test has a healthy node. A driver that ignores the errors of an unreachable one passes it too.
	passed := status.Class{Name: t.class.Name, Driver: classfence.DriverOf(t.class), Fence: string(t.kind), Listed: classfence.IsListed(t.class, t.driver, t.kind)}
	if !passed.Listed {
		r.next = statuscmd.Declare(passed)
		return nil
	}

	// With the version, the patch fails if a user has annotated or replaced the class during the test.
	patch := fmt.Appendf(nil, `{"metadata":{"resourceVersion":%q,"annotations":{%q:%q}}}`, t.class.ResourceVersion, classfence.Annotation, t.kind)
	if _, err := t.client.StorageV1().StorageClasses().Patch(context.WithoutCancel(ctx), t.class.Name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		return statuscmd.WithNext(fmt.Errorf("the fence has passed, but is not declared: %w", err), statuscmd.Declare(passed))
	}

	r.Say("Declared: StorageClass %s has the annotation %s=%s.", t.class.Name, classfence.Annotation, t.kind)
	if source := statuscmd.GitOpsSourceOf(t.class); source != "" {
		r.Say("%s leaves that annotation alone. Add it in Git too, so that a class which is created again has it.", source)
	}
	return nil
}
