package model

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// skew is how far the clock of a machine is ahead.
type skew time.Duration

func (s skew) now() time.Time { return time.Now().Add(time.Duration(s)) }

// forPod returns edit as a kubelet with this clock makes it. The first report of a pod also sets its start time.
func (s skew) forPod(edit func(*v1.Pod)) func(*v1.Pod) {
	if s == 0 {
		return edit
	}

	return func(pod *v1.Pod) {
		before := pod.DeepCopy()
		edit(pod)

		for i, c := range pod.Status.Conditions {
			if !slices.Contains(before.Status.Conditions, c) && c.LastTransitionTime.Time.Equal(time.Now()) {
				pod.Status.Conditions[i].LastTransitionTime = metav1.NewTime(s.now())
			}
		}
		for _, entry := range pod.Status.VolumeStatuses {
			if entry.HealthStatus.LastTransitionTime.Time.Equal(time.Now()) {
				entry.HealthStatus.LastTransitionTime = metav1.NewTime(s.now())
			}
		}
		for _, c := range pod.Status.ContainerStatuses {
			for _, ended := range []*v1.ContainerStateTerminated{c.State.Terminated, c.LastTerminationState.Terminated} {
				if ended != nil && ended.FinishedAt.Time.Equal(time.Now()) {
					ended.FinishedAt = metav1.NewTime(s.now())
				}
			}
		}
		if len(before.Status.ContainerStatuses) == 0 && len(pod.Status.ContainerStatuses) > 0 {
			pod.Status.StartTime = new(metav1.NewTime(s.now()))
		}
	}
}

// forNode is forPod for a Node.
func (s skew) forNode(edit func(*v1.Node)) func(*v1.Node) {
	if s == 0 {
		return edit
	}

	return func(node *v1.Node) {
		before := node.Status.Conditions[0]
		edit(node)

		if c := &node.Status.Conditions[0]; *c != before {
			c.LastTransitionTime = metav1.NewTime(s.now())
		}
	}
}

// skewClock makes it look as if a machine's clock had always been ahead by so much.
func (w *world) skewClock(m *machine, ahead time.Duration) {
	w.logf("the clock of %s is ahead by %v", m.name, ahead)
	m.clockAhead = skew(ahead)
	shift := func(at *metav1.Time) { at.Time = at.Add(ahead) }

	w.editNode(m.name, func(node *v1.Node) { shift(&node.Status.Conditions[0].LastTransitionTime) })
	for _, pod := range w.podsOn(m.name) {
		w.editPod(pod.Name, func(pod *v1.Pod) {
			pod.Status.StartTime = new(metav1.NewTime(pod.CreationTimestamp.Add(ahead)))
			for i, c := range pod.Status.Conditions {
				if c.Type != v1.PodScheduled {
					shift(&pod.Status.Conditions[i].LastTransitionTime)
				}
			}
		})
	}
}
