package health

import (
	"context"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// podMounts is what the API server has shown of all mounts of one pod. It is zero for a pod that has ended or is leaving.
type podMounts struct {
	// readAt is when the pod was read.
	readAt time.Time
	// mounted is true if the pod has all its volumes.
	mounted bool
	// events are those of a pod that still waits.
	events []v1.Event
}

// podVersion identifies one state of a cached pod.
type podVersion struct {
	uid             types.UID
	resourceVersion string
}

// mountReads has the reads of one round of checkMounts, so that the volumes of a pod share one. To find a pod's events,
// the API server reads all events of its namespace from etcd.
type mountReads map[podVersion]podMounts

// readMountOnce is readMount with at most one read of each pod. A pod that has changed since is read again, because it
// may have got its volumes.
func (m *Monitor) readMountOnce(ctx context.Context, reads mountReads, pod *v1.Pod, w mountWait) ([]volume.Reading, error) {
	version := podVersion{uid: pod.UID, resourceVersion: pod.ResourceVersion}
	if _, known := reads[version]; !known {
		mounts, err := m.readPodMounts(ctx, w)
		if err != nil {
			return nil, err
		}
		reads[version] = mounts
	}
	return m.judgeMount(w, reads[version]), nil
}

// readMount reads from the API server whether the volume is mounted for the pod, or has failed to mount
// for long enough. Otherwise it returns nil.
func (m *Monitor) readMount(ctx context.Context, w mountWait) ([]volume.Reading, error) {
	mounts, err := m.readPodMounts(ctx, w)
	if err != nil {
		return nil, err
	}
	return m.judgeMount(w, mounts), nil
}

func (m *Monitor) readPodMounts(ctx context.Context, w mountWait) (podMounts, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	pod, err := m.cfg.Client.CoreV1().Pods(w.pod.Namespace).Get(ctx, w.pod.Name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return podMounts{}, nil
	case err != nil:
		return podMounts{}, fmt.Errorf("reading pod %s: %w", w.pod, err)
	case hasEnded(w.uid, pod), pod.DeletionTimestamp != nil:
		return podMounts{}, nil
	}

	readAt := m.cfg.Clock.Now()
	if !move.WaitsForMounts(pod) {
		return podMounts{readAt: readAt, mounted: true}, nil
	}

	events, err := m.cfg.Client.CoreV1().Events(w.pod.Namespace).List(ctx, metav1.ListOptions{
		FieldSelector: fields.OneTermEqualSelector("involvedObject.uid", string(w.uid)).String(),
	})
	if err != nil {
		return podMounts{}, fmt.Errorf("listing the events of pod %s: %w", w.pod, err)
	}
	return podMounts{readAt: readAt, events: events.Items}, nil
}

// judgeMount returns a reading if one volume of the pod is mounted, or has failed to mount for long enough.
func (m *Monitor) judgeMount(w mountWait, mounts podMounts) []volume.Reading {
	reading := volume.Reading{Key: w.key, Source: volume.SourceMount, Started: mounts.readAt}
	if mounts.mounted {
		return []volume.Reading{reading}
	}

	message, errs := lastingMountError(mounts.events, w, m.attachError(w), m.cfg.ConfirmAfter, mounts.readAt)
	if message == "" {
		return nil
	}

	reading.Mount = errs
	reading.Conditions = []volume.Condition{{Kind: volume.Inaccessible, Reason: reasonMountFails, Message: text.Truncate(message, text.MaxMessage)}}
	return []volume.Reading{reading}
}
