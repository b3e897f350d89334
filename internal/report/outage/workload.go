package outage

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/tools/pager"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/report/podstate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// This file has the evidence that a workload keeps its own pod down. Without such evidence, the pod pages.

const (
	readEventsEvery = 30 * time.Second
	// eventCountsFor is how long a kubelet's event is evidence. The kubelet repeats it only every five minutes once it
	// has sent many.
	eventCountsFor = 15 * time.Minute
)

// missingObjects has the time at which each pod's kubelet last reported a missing Secret or ConfigMap.
type missingObjects struct {
	reportedAt map[types.UID]time.Time
	// readAt is zero until this leader has tried to read the events.
	readAt time.Time
}

// isWorkloadAtFault reports whether there is evidence that the pod's own spec or program keeps it down.
func (t *Tracker) isWorkloadAtFault(o outage) bool {
	if !o.isActive() {
		return false
	}
	if o.kind == status.Stuck {
		return podstate.HasSpecError(o.pod) || t.lacksObject(o.pod) || t.waitsForOtherReplica(o.pod)
	}

	// The program was not Ready before the failure either. A node that fails again is the more likely cause.
	return o.stayed && !o.relapsed && podstate.IsAsWell(o.pod, o.before) && !t.isCutOff(o.pod)
}

// isWaived reports whether the time of an outage stands still, because nothing has failed and the workload is at fault.
// A new leader only assumes that fault until it has read the events.
func (t *Tracker) isWaived(o outage) bool {
	return o.kind == status.Stuck && o.workloadAtFault && !t.missingObjects.Load().readAt.IsZero()
}

// waitsForOtherReplica reports whether a workload works with a volume for which a further pod waits, as in the rolling
// update of a Deployment. A StatefulSet's pod has its claim to itself, so it is down whatever keeps the volume.
func (t *Tracker) waitsForOtherReplica(pod *v1.Pod) bool {
	return !move.IsOwnedBy(pod, "StatefulSet") && slices.ContainsFunc(t.holdersOfVolumes(pod), podstate.IsService)
}

// holdersOfVolumes returns the pods that run on other nodes with a volume of this pod that only one node can have.
func (t *Tracker) holdersOfVolumes(pod *v1.Pod) (holders []*v1.Pod) {
	for _, pv := range t.reader.VolumesOf(pod) {
		if t.reader.GivesToOneNode(pv) {
			holders = append(holders, t.usersOf(pv)...)
		}
	}
	return slices.DeleteFunc(holders, func(other *v1.Pod) bool { return !move.Runs(other) || other.Spec.NodeName == pod.Spec.NodeName })
}

// lacksObject reports whether a pod waits for a Secret or a ConfigMap. A new leader assumes so for the seconds until it
// has read the events, or each change of leader would page for such a pod.
func (t *Tracker) lacksObject(pod *v1.Pod) bool {
	if !podstate.MayLackObject(pod) {
		return false
	}

	known := t.missingObjects.Load()
	return known.readAt.IsZero() || t.cfg.Clock.Since(known.reportedAt[pod.UID]) < eventCountsFor
}

// readMissingObjects reads the events of the namespaces in which a stuck pod waits for a mount. Only an event shows that
// it waits for a Secret or a ConfigMap.
func (t *Tracker) readMissingObjects(ctx context.Context, outages map[string]outage) error {
	last := t.missingObjects.Load()
	if t.cfg.Clock.Since(last.readAt) < readEventsEvery {
		return nil
	}

	waiting := map[types.UID]*v1.Pod{}
	namespaces := sets.New[string]()
	for _, o := range outages {
		if !o.isActive() || !podstate.MayLackObject(o.pod) {
			continue
		}

		waiting[o.pod.UID] = o.pod
		if o.kind == status.Stuck && !o.isOrdinaryStart(t.cfg.Clock.Now()) {
			namespaces.Insert(o.pod.Namespace)
		}
	}

	// What is known stays if the events cannot be read now.
	reportedAt := map[types.UID]time.Time{}
	maps.Copy(reportedAt, last.reportedAt)
	maps.DeleteFunc(reportedAt, func(uid types.UID, _ time.Time) bool { return waiting[uid] == nil })

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	otherErrorAt := map[types.UID]time.Time{}
	var errs []error
	for namespace := range namespaces {
		err := t.forEachWarning(ctx, namespace, func(event *v1.Event) {
			switch pod := waiting[event.InvolvedObject.UID]; {
			case pod == nil:
				return
			case event.Reason != "FailedMount":
				otherErrorAt[pod.UID] = move.Latest(otherErrorAt[pod.UID], event.LastTimestamp.Time)
			case t.isAboutOwnObject(event, pod):
				reportedAt[pod.UID] = move.Latest(reportedAt[pod.UID], event.LastTimestamp.Time)
			}
		})
		errs = append(errs, err)
	}

	// A later error of another kind shows that the Secret is there now, or is not all that is wrong.
	maps.DeleteFunc(reportedAt, func(uid types.UID, at time.Time) bool { return otherErrorAt[uid].After(at) })

	t.missingObjects.Store(&missingObjects{reportedAt: reportedAt, readAt: t.cfg.Clock.Now()})
	return errors.Join(errs...)
}

func (t *Tracker) forEachWarning(ctx context.Context, namespace string, visit func(*v1.Event)) error {
	list := pager.New(kube.Pages(t.cfg.Client.CoreV1().Events(namespace).List))
	err := list.EachListItem(ctx, metav1.ListOptions{FieldSelector: "type=" + v1.EventTypeWarning}, func(obj runtime.Object) error {
		if event, ok := obj.(*v1.Event); ok {
			visit(event)
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("listing the events of namespace %s: %w", namespace, err)
	}
	return nil
}

// isAboutOwnObject reports whether an event names a missing Secret or ConfigMap of the pod's spec. If a PersistentVolume
// lacks the Secret of its storage, the workload is not at fault.
func (t *Tracker) isAboutOwnObject(event *v1.Event, pod *v1.Pod) bool {
	isAbout := func(pv *v1.PersistentVolume) bool {
		return strings.Contains(event.Message, fmt.Sprintf(" for volume %q", pv.Name))
	}
	return kube.NamesMissingObject(event.Message) && !slices.ContainsFunc(t.reader.VolumesOf(pod), isAbout)
}
