package drain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/liveobjects"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// ErrLoss is wrapped by the error for a node whose drain would lose data, work or a quorum. Another node may do.
var ErrLoss = errors.New("its drain could lose data, work or a quorum")

// Pods returns the pods that a drain would evict. It changes nothing, and fails with ErrLoss if one of them would lose more
// than its emptyDir.
func (d Drainer) Pods(ctx context.Context, node string) ([]v1.Pod, error) {
	// findLoss refuses the pods without a controller, and kubectl's error would advise --force.
	helper := d.helper(ctx)
	helper.Force = true
	list, errs := helper.GetPodsForDeletion(node)
	if len(errs) > 0 {
		return nil, fmt.Errorf("listing the pods of node %s: %w", node, errors.Join(errs...))
	}

	var pods []*v1.Pod
	for _, pod := range list.Pods() {
		pods = append(pods, &pod)
	}

	owners, err := d.readOwners(ctx, list.Pods())
	if err != nil {
		return nil, err
	}

	objects := liveobjects.New(ctx, d.Client)
	reader := move.Reader{Objects: withoutNamespaces{objects}}
	loss := cmp.Or(findLoss(reader, pods), findSharedWriter(reader, pods), findStuckMembers(owners))
	switch {
	case loss != "":
		return nil, fmt.Errorf("node %s is left alone, because %w: %s", node, ErrLoss, loss)
	case objects.Err != nil:
		// A claim that cannot be read may be one that goes with its pod.
		return nil, fmt.Errorf("checking what the drain of node %s would lose: %w", node, objects.Err)
	}
	return list.Pods(), nil
}

// withoutNamespaces hides the annotation by which a Namespace overrules its pods' vetoes. That is meant for a node that has
// failed, and a test is no such emergency.
type withoutNamespaces struct{ move.Objects }

func (withoutNamespaces) Namespace(string) *v1.Namespace { return nil }

// findLoss describes the first loss that the eviction of some pods would cause, and what ends it. It returns "" for none.
func findLoss(reader move.Reader, pods []*v1.Pod) string {
	for _, veto := range reader.VetoesOn(pods, move.UnknownMounts) {
		// An opt-out is about failover, and says nothing of a drain.
		if veto.Reason != move.NeighbourOptedOut {
			return veto.Detail + "; first " + cmp.Or(veto.Precaution, "copy the data to a new claim")
		}
	}

	for _, pod := range pods {
		if pod.DeletionTimestamp != nil || kube.Finished(pod) {
			continue
		}

		// Longhorn's daemons look like the steps of a pipeline. It starts them again, and has budgets for those that it needs.
		if strings.HasPrefix(controllerOf(pod).apiVersion, "longhorn.io/") {
			continue
		}

		loss := move.LossByDeletion(pod)
		if metav1.GetControllerOfNoCopy(pod) == nil {
			loss = "no controller would recreate pod " + move.PodName(pod)
		}
		if loss != "" {
			return loss + "; try again once that pod has ended, or has left the node"
		}
	}
	return ""
}

// findStuckMembers describes a workload whose members cannot leave the node one at a time, or returns "".
func findStuckMembers(owners []owner) string {
	for _, o := range owners {
		if len(o.confined) > 1 {
			return fmt.Sprintf("%s has the pods %s, which no other node can run, and which would be down together; "+
				"if it can do without them, run kubectl drain yourself, and then name the node", o.workload, text.Names(o.confined))
		}
	}
	return ""
}
