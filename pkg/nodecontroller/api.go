package nodecontroller

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// requestTimeout bounds a write.
const requestTimeout = 10 * time.Second

// write makes every mutating request, so that WithObserveOnly can suppress them all.
func (nc *NodeController) write(request func(ctx context.Context) error) error {
	if nc.report != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(nc.ctx, requestTimeout)
	defer cancel()
	return request(ctx)
}

// patchNode patches a Node, with its UID and a non-empty version as preconditions, and replaces *node
// with the result. A conflict leaves node unchanged, for the next check to handle.
func (nc *NodeController) patchNode(node *v1.Node, version string, kind types.PatchType, field string, value any, subresources ...string) error {
	metadata := map[string]any{"uid": node.UID}
	if version != "" {
		metadata["resourceVersion"] = version
	}
	patch, err := json.Marshal(map[string]any{"metadata": metadata, field: value})
	if err != nil {
		return fmt.Errorf("encoding the %s of node %s: %w", field, node.Name, err)
	}
	err = nc.write(func(ctx context.Context) error {
		patched, err := nc.kubeClient.CoreV1().Nodes().Patch(ctx, node.Name, kind, patch, metav1.PatchOptions{}, subresources...)
		if err == nil {
			*node = *patched
		}
		return err
	})
	if err == nil || apierrors.IsConflict(err) || apierrors.IsNotFound(err) {
		return nil
	}
	return fmt.Errorf("writing the %s of node %s: %w", field, node.Name, err)
}

// condition returns the node's condition of that type, or nil.
func condition(node *v1.Node, kind v1.NodeConditionType) *v1.NodeCondition {
	for i := range node.Status.Conditions {
		if c := &node.Status.Conditions[i]; c.Type == kind {
			return c
		}
	}
	return nil
}
