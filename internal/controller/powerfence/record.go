package powerfence

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Annotations of a Node. Its kubelet can write them too, so none of them alone causes an "off" or a taint.
const (
	// AnnotationRecord has the state of the node's power fence, in format version 1.
	AnnotationRecord = volume.AnnotationPowerFence
	// AnnotationReadsOff names a device that read the machine as off while it ran.
	AnnotationReadsOff = "ha-sidecar.io/power-device-reads-off"
)

// lastReportOf returns when the kubelet last wrote the Ready condition, or nil if that is Unknown.
func lastReportOf(node *v1.Node) *metav1.Time {
	if nodestate.Reported(node).Unknown() {
		return nil
	}
	return &metav1.Time{Time: nodestate.LastReport(node).Truncate(time.Second)}
}

// hasReportedSince reports whether the kubelet has written the Node's status since lastReportOf returned last.
func hasReportedSince(node *v1.Node, last *metav1.Time) bool {
	current := lastReportOf(node)
	return current != nil && !current.Equal(last)
}

// recordOf reads a node's record. One that cannot be read only shows that an "off" may have been sent.
func recordOf(node *v1.Node) nodestate.PowerRecord {
	if metav1.HasAnnotation(node.ObjectMeta, AnnotationRecord) {
		rec, ok := nodestate.PowerRecordOf(node)
		if !ok || !rec.WasOff() {
			rec.Phase = nodestate.PowerSwitchingOff
		}
		return rec
	}
	// A user has removed the record. The taint still names the boot that was switched off.
	if boots := nodestate.FencedBoots(node); len(boots) > 0 {
		return nodestate.PowerRecord{Phase: nodestate.PowerOff, BootID: boots[0]}
	}
	return nodestate.PowerRecord{}
}

// isBeingFenced reports whether a node has a record or the taint.
func isBeingFenced(node *v1.Node) bool { return recordOf(node).Phase != "" }

func withoutPowerTaint(node *v1.Node) []v1.Taint {
	return slices.DeleteFunc(slices.Clone(node.Spec.Taints), nodestate.IsFenceTaint)
}

// nodePatch is a merge patch. A nil annotation is removed.
type nodePatch struct {
	Metadata struct {
		ResourceVersion string             `json:"resourceVersion"`
		Annotations     map[string]*string `json:"annotations"`
	} `json:"metadata"`
	Spec struct {
		Taints []v1.Taint `json:"taints"`
	} `json:"spec"`
}

// writeRecord sets a node's record and taints. A zero record is removed.
func (c *Controller) writeRecord(ctx context.Context, node *v1.Node, rec nodestate.PowerRecord, taints []v1.Taint) (*v1.Node, error) {
	if rec.Phase == "" {
		return c.patchNode(ctx, node, AnnotationRecord, nil, taints)
	}

	rec.Time = metav1.NewMicroTime(c.cfg.Clock.Now())
	value, err := json.Marshal(rec)
	if err != nil {
		return nil, fmt.Errorf("encoding the record of node %s: %w", node.Name, err)
	}
	return c.patchNode(ctx, node, AnnotationRecord, new(string(value)), taints)
}

// patchNode sets an annotation and the taints of a Node. It changes exactly the version that was read, so that a write
// which arrives late cannot taint a node that has come back.
func (c *Controller) patchNode(ctx context.Context, node *v1.Node, key string, value *string, taints []v1.Taint) (*v1.Node, error) {
	var patch nodePatch
	patch.Metadata.ResourceVersion = node.ResourceVersion
	patch.Metadata.Annotations = map[string]*string{key: value}
	patch.Spec.Taints = taints

	if !c.cfg.IsLeader() {
		return nil, kube.ErrNotLeader
	}

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	updated, err := kube.MergePatch(ctx, c.cfg.Client.CoreV1().Nodes(), node.Name, patch)
	if err != nil {
		return nil, fmt.Errorf("writing annotation %s of node %s: %w", key, node.Name, err)
	}
	return updated, nil
}
