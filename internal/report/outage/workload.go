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
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// This file has the evidence that a workload keeps its own pod down. Without such evidence, the pod pages.

const (
	readEventsEvery = 30 * time.Second
	// eventCountsFor is how long a kubelet's event is evidence. The kubelet repeats it only every five minutes once it
	// has sent many.
	eventCountsFor = 15 * time.Minute
)

// specErrors are the reasons for which a container waits if its pod names an image, a Secret or a ConfigMap that is
// missing.
var specErrors = sets.New("ErrImagePull", "ImagePullBackOff", "InvalidImageName", "ErrImageNeverPull", "CreateContainerConfigError")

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
		return hasSpecError(o.pod) || t.lacksObject(o.pod) || t.waitsForWorkingPod(o.pod)
	}

	// The program was not Ready before the failure either. A node that fails again is the more likely cause.
	return o.stayed && !o.relapsed && isAsWell(o.pod, o.before) && !t.isCutOff(o.pod)
}

// waitsForWorkingPod reports whether a pod on another node works with a volume that only one node can have, as in the
// rolling update of a Deployment.
func (t *Tracker) waitsForWorkingPod(pod *v1.Pod) bool {
	worksElsewhere := func(other *v1.Pod) bool { return move.Runs(other) && other.Spec.NodeName != pod.Spec.NodeName }
	return slices.ContainsFunc(t.reader.VolumesOf(pod), func(pv *v1.PersistentVolume) bool {
		return t.reader.GivesToOneNode(pv) && slices.ContainsFunc(t.usersOf(pv), worksElsewhere)
	})
}

func hasSpecError(pod *v1.Pod) bool {
	container := nextContainer(pod)
	if container == nil {
		return false
	}

	// The runtime reports a command that the image lacks in the same way as a failure of its own.
	if ended := lastEndOf(container); ended != nil && strings.Contains(ended.Message, `exec: "`) {
		return true
	}
	return container.State.Waiting != nil && specErrors.Has(container.State.Waiting.Reason)
}

// lacksObject reports whether a pod waits for a Secret or a ConfigMap. A new leader assumes so for the seconds until it
// has read the events, or each change of leader would page for such a pod.
func (t *Tracker) lacksObject(pod *v1.Pod) bool {
	if !mayLackObject(pod) {
		return false
	}

	known := t.missingObjects.Load()
	return known.readAt.IsZero() || t.cfg.Clock.Since(known.reportedAt[pod.UID]) < eventCountsFor
}

// mayLackObject reports whether a kubelet is trying to mount the volumes of a pod.
func mayLackObject(pod *v1.Pod) bool { return pod.Spec.NodeName != "" && move.WaitsForMounts(pod) }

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
		if o.kind == status.Stuck && o.isActive() && mayLackObject(o.pod) {
			waiting[o.pod.UID] = o.pod
			namespaces.Insert(o.pod.Namespace)
		}
	}

	// What is known stays if the events cannot be read now.
	reportedAt := map[types.UID]time.Time{}
	maps.Copy(reportedAt, last.reportedAt)
	maps.DeleteFunc(reportedAt, func(uid types.UID, _ time.Time) bool { return waiting[uid] == nil })

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	var errs []error
	for namespace := range namespaces {
		err := t.forEachFailedMount(ctx, namespace, func(event *v1.Event) {
			if pod := waiting[event.InvolvedObject.UID]; pod != nil && t.isAboutOwnObject(event, pod) {
				reportedAt[pod.UID] = move.Latest(reportedAt[pod.UID], event.LastTimestamp.Time)
			}
		})
		errs = append(errs, err)
	}

	t.missingObjects.Store(&missingObjects{reportedAt: reportedAt, readAt: t.cfg.Clock.Now()})
	return errors.Join(errs...)
}

func (t *Tracker) forEachFailedMount(ctx context.Context, namespace string, visit func(*v1.Event)) error {
	list := pager.New(kube.Pages(t.cfg.Client.CoreV1().Events(namespace).List))
	err := list.EachListItem(ctx, metav1.ListOptions{FieldSelector: "reason=FailedMount"}, func(obj runtime.Object) error {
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
