package health

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// No kubelet examines a volume that it has not mounted. So a pod that comes to a
// node on which its volume failed before, and finds the path still broken, would
// wait for ever. The kubelet's events tell of it: on such a node, and on no other,
// they count as a report.

const (
	// reasonFailedMount is the reason of the kubelet's events, and reasonMountFails
	// that of the condition made from them.
	reasonFailedMount = "FailedMount"
	reasonMountFails  = "MountFails"
	// mountAges is for how many times Config.ConfirmAfter a mount has to fail before
	// it counts: 2 minutes by default. A mount that is merely slow fails first when the
	// kubelet's call has timed out, after 2 minutes, and has as long again.
	mountAges = 12
)

// mountWait is a pod on a node where its volume failed before.
type mountWait struct {
	pod types.NamespacedName
	uid types.UID
	// pv is the PersistentVolume, and key its volume on the pod's node.
	pv  string
	key volume.Key
}

// origin tells apart the volumes of one pod.
func (w mountWait) origin() origin {
	return origin{source: volume.SourceMount, object: string(w.uid) + "/" + w.pv}
}

// mountReport is what is known now of a pod's mount.
type mountReport struct {
	wait     mountWait
	readings []volume.Reading
}

// examineMounts looks at the pods on nodes where their volumes failed before, and
// keeps the list of these nodes on the PersistentVolumes.
func (m *Monitor) examineMounts(ctx context.Context) error {
	pvs, _ := m.look.pvs.List(labels.Everything()) // listers do not fail
	suspects := map[volume.Handle][]string{}
	for _, s := range m.Statuses() {
		if s.Suspect() && s.Confirmed {
			suspects[s.Key.Handle] = append(suspects[s.Key.Handle], s.Key.Node)
		}
	}
	var errs []error
	for _, pv := range pvs {
		listed := failedNodes(pv)
		if len(listed)+len(suspects) == 0 {
			continue
		}
		handle := boundHandle(m.cfg.DriverName, pv)
		if handle == "" {
			continue
		}
		nodes := slices.Concat(listed, suspects[handle])
		slices.Sort(nodes)
		nodes = slices.DeleteFunc(slices.Compact(nodes), func(node string) bool {
			mounted, err := m.examineNode(ctx, pv, volume.Key{Handle: handle, Node: node})
			errs = append(errs, err)
			return mounted
		})
		if !slices.Equal(nodes, listed) {
			errs = append(errs, m.writeFailedNodes(ctx, pv, nodes))
		}
	}
	return errors.Join(errs...)
}

// examineNode looks at the pods that use the volume on a node where it failed. done
// is true once the node need not be remembered: the volume was mounted there again,
// and nothing is wrong with it, or there is no such node.
func (m *Monitor) examineNode(ctx context.Context, pv *v1.PersistentVolume, key volume.Key) (done bool, err error) {
	if _, err := m.look.nodes.Get(key.Node); apierrors.IsNotFound(err) {
		return true, nil
	}
	claim := pv.Spec.ClaimRef
	if claim == nil {
		return false, nil
	}
	pods, _ := m.look.pods.Pods(claim.Namespace).List(labels.Everything()) // listers do not fail
	var errs []error
	for _, pod := range pods {
		if pod.Spec.NodeName != key.Node || kube.Finished(pod) || pod.DeletionTimestamp != nil || !usesClaim(pod, claim.Name) {
			continue
		}
		if volumesMounted(pod) && m.Recovered(key.Handle, key.Node) {
			done = true
			continue
		}
		w := mountWait{pod: types.NamespacedName{Namespace: pod.Namespace, Name: pod.Name}, uid: pod.UID, pv: pv.Name, key: key}
		readings, err := m.readMount(ctx, w)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		select {
		case m.mounts <- mountReport{wait: w, readings: readings}:
		case <-ctx.Done():
			return false, nil
		}
	}
	return done, errors.Join(errs...)
}

func usesClaim(pod *v1.Pod, claim string) bool {
	for _, name := range kube.ClaimNames(pod) {
		if name == claim {
			return true
		}
	}
	return false
}

// volumesMounted reports whether the kubelet has mounted all volumes of the pod: it
// makes the pod's sandbox, and pulls images, only then.
func volumesMounted(pod *v1.Pod) bool {
	return pod.Status.Phase == v1.PodRunning || slices.ContainsFunc(pod.Status.Conditions, func(c v1.PodCondition) bool {
		return c.Type == v1.PodReadyToStartContainers && c.Status == v1.ConditionTrue
	})
}

// readMount asks the API server whether the volume is mounted for the pod, or has
// failed to be for long enough; nil where neither is known.
func (m *Monitor) readMount(ctx context.Context, w mountWait) ([]volume.Reading, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	pod, err := m.cfg.Client.CoreV1().Pods(w.pod.Namespace).Get(ctx, w.pod.Name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("reading pod %s: %w", w.pod, err)
	case pod.UID != w.uid || kube.Finished(pod) || pod.DeletionTimestamp != nil:
		return nil, nil
	}
	reading := volume.Reading{Key: w.key, Source: volume.SourceMount, Started: m.cfg.Clock.Now()}
	if volumesMounted(pod) {
		return []volume.Reading{reading}, nil
	}
	events, err := m.cfg.Client.CoreV1().Events(w.pod.Namespace).List(ctx, metav1.ListOptions{
		FieldSelector: fields.Set{"involvedObject.uid": string(w.uid), "reason": reasonFailedMount}.String(),
	})
	if err != nil {
		return nil, fmt.Errorf("listing the events of pod %s: %w", w.pod, err)
	}
	message, lasted := mountFailure(events.Items, w)
	if message == "" || lasted < mountAges*m.cfg.ConfirmAfter {
		return nil, nil
	}
	reading.Conditions = []volume.Condition{{Kind: volume.Inaccessible, Reason: reasonMountFails, Message: message}}
	return []volume.Reading{reading}, nil
}

// mountFailure finds the last failure of the pod's kubelet to mount the volume, and
// for how long it has failed, both by the kubelet's own clock. The failure of another
// volume is none of this one, nor is a mount that takes its time.
func mountFailure(events []v1.Event, w mountWait) (message string, lasted time.Duration) {
	var first, last time.Time
	for i := range events {
		e := &events[i]
		if e.InvolvedObject.UID != w.uid || e.Reason != reasonFailedMount || !strings.Contains(e.Message, fmt.Sprintf(" failed for volume %q", w.pv)) {
			continue
		}
		if from := e.FirstTimestamp.Time; first.IsZero() || from.Before(first) {
			first = from
		}
		if to := e.LastTimestamp.Time; !to.Before(last) {
			last, message = to, e.Message
		}
	}
	return message, last.Sub(first)
}

// takeMount hands a report to the tracker, in the event loop. A mounted volume is
// news only where it was reported not to be.
func (m *Monitor) takeMount(r mountReport) {
	o := r.wait.origin()
	if pod, err := m.look.pods.Pods(r.wait.pod.Namespace).Get(r.wait.pod.Name); err != nil || pod.UID != r.wait.uid {
		return // Its end may have been handled already.
	}
	failing := slices.ContainsFunc(r.readings, func(r volume.Reading) bool { return !r.Healthy() })
	if _, known := m.mountWaits[o]; !known && !failing {
		return
	}
	m.mountWaits[o] = r.wait
	m.tracker.tell(o, r.readings, m.cfg.Clock.Now())
}

// endMounts ends the reports of the pod's predecessors, or of the pod if that is nil.
func (m *Monitor) endMounts(name types.NamespacedName, pod *v1.Pod, now time.Time) {
	for o, w := range m.mountWaits {
		if w.pod == name && (pod == nil || pod.UID != w.uid || kube.Finished(pod)) {
			m.tracker.end(o, now)
			delete(m.mountWaits, o)
		}
	}
}

// AnnotationFailedNodes on a PersistentVolume lists the nodes that the volume has
// left since it failed there, and where it has not been mounted since. It is kept
// there, and not in memory, so that the next leader knows it too.
const AnnotationFailedNodes = "ha-sidecar.io/failed-nodes"

// failedNodes reads the annotation.
func failedNodes(pv *v1.PersistentVolume) []string {
	return strings.FieldsFunc(pv.Annotations[AnnotationFailedNodes], func(r rune) bool { return r == ',' || r == ' ' })
}

// writeFailedNodes replaces the list, of this very PersistentVolume only.
func (m *Monitor) writeFailedNodes(ctx context.Context, pv *v1.PersistentVolume, nodes []string) error {
	var value any // null takes the annotation away
	if len(nodes) > 0 {
		value = strings.Join(nodes, ",")
	}
	body, err := json.Marshal(map[string]any{"metadata": map[string]any{
		"uid": pv.UID, "annotations": map[string]any{AnnotationFailedNodes: value},
	}})
	if err != nil {
		return fmt.Errorf("encoding annotation %s: %w", AnnotationFailedNodes, err)
	}
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	_, err = m.cfg.Client.CoreV1().PersistentVolumes().Patch(ctx, pv.Name, types.MergePatchType, body, metav1.PatchOptions{})
	if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
		return fmt.Errorf("writing annotation %s of PersistentVolume %s: %w", AnnotationFailedNodes, pv.Name, err)
	}
	return nil
}
