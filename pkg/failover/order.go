package failover

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// replica is a pod's place in its StatefulSet. It is zero for other pods.
type replica struct {
	set     types.UID
	ordinal int
}

func replicaOf(pod *v1.Pod) replica {
	owner := metav1.GetControllerOfNoCopy(pod)
	if owner == nil || owner.Kind != "StatefulSet" {
		return replica{}
	}
	ordinal, err := strconv.Atoi(strings.TrimPrefix(pod.Name, owner.Name+"-"))
	if err != nil {
		return replica{}
	}
	return replica{set: owner.UID, ordinal: ordinal}
}

// verdictsInOrder sorts the verdicts so that the limits admit the oldest failures first, and volumes with
// failed trials last. The pods of a StatefulSet count as old as its oldest failure, and go by ordinal:
// by default a pod is recreated only when all lower ordinals are Ready.
func (d *decider) verdictsInOrder(verdicts map[volume.Key]volume.Verdict) []volume.Verdict {
	replicas, oldest := map[volume.Key]replica{}, map[types.UID]time.Time{}
	for key, v := range verdicts {
		if r := d.lowestReplica(key); r.set != "" && v.FailsFromNode() {
			replicas[key], oldest[r.set] = r, earlier(oldest[r.set], v.ConfirmedAt)
		}
	}
	failedAt := func(v volume.Verdict) time.Time { return earlier(v.ConfirmedAt, oldest[replicas[v.Key].set]) }
	return slices.SortedFunc(maps.Values(verdicts), func(a, b volume.Verdict) int {
		return cmp.Or(
			cmp.Compare(d.failedTrials(a.Key), d.failedTrials(b.Key)),
			failedAt(a).Compare(failedAt(b)),
			cmp.Compare(replicas[a.Key].ordinal, replicas[b.Key].ordinal),
			cmp.Compare(a.Key.Node, b.Key.Node),
			cmp.Compare(a.Key.Handle, b.Key.Handle),
		)
	})
}

// lowestReplica returns the lowest replica that uses the volume on the node.
func (d *decider) lowestReplica(key volume.Key) (lowest replica) {
	for _, pv := range d.pvByHandle[key.Handle] {
		for _, p := range d.viewOf(key.Node).users[pv] {
			if r := replicaOf(p.pod); r.set != "" && (lowest.set == "" || r.ordinal < lowest.ordinal) {
				lowest = r
			}
		}
	}
	return lowest
}

// checkOrdinals keeps a pod from being a trial while a limit delays a lower ordinal: the pod might not
// be recreated, and its node would stay held.
func (d *decider) checkOrdinals(a *Answer, fresh []*podView) {
	if d.memory.Breaker.State() != BreakerHalfOpen {
		return
	}
	for _, p := range fresh {
		r := replicaOf(p.pod)
		if lower := d.delayed[r.set]; a.Action == ActionMove && lower != nil && replicaOf(lower).ordinal < r.ordinal {
			a.add(CodeLowerOrdinal, fmt.Sprintf(
				"pod %s is moved first, because a StatefulSet may recreate pod %s only when its lower ordinals are Ready", move.PodName(lower), move.PodName(p.pod)))
		}
	}
	for _, p := range fresh {
		if r := replicaOf(p.pod); a.Action != ActionMove && r.set != "" && d.delayed[r.set] == nil {
			d.delayed[r.set] = p.pod
		}
	}
}
