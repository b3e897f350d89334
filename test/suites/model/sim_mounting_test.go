package model

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// This file has mounts that take time or fail. It follows Kubernetes' packages volume/csi,
// volume/util/operationexecutor and kubelet/volumemanager.

const (
	// kubeletCallTimeout is how long the kubelet waits for the answer of a node plugin.
	kubeletCallTimeout = 2 * time.Minute

	callTimesOut     = "rpc error: code = DeadlineExceeded desc = context deadline exceeded"
	operationPending = "rpc error: code = Aborted desc = an operation for this volume is in progress"
	deviceIsBusy     = "rpc error: code = Internal desc = the device is busy"
	badSuperblock    = "rpc error: code = Internal desc = mount failed: wrong fs type, bad option, bad superblock"
	storageIsAway    = "rpc error: code = Internal desc = the storage does not accept connections"
)

// uncertainError matches the errors after which the kubelet assumes that the volume may be mounted.
var uncertainError = regexp.MustCompile(`code = (Canceled|DeadlineExceeded|Unavailable|ResourceExhausted|Aborted)`)

// slowMount is the work that a volume needs before a pod can use it. Each mount begins it anew, until one completes.
type slowMount struct {
	// stage is how long NodeStageVolume takes, as for an fsck or an mkfs. The driver goes on after the kubelet's timeout.
	stage time.Duration
	// retryError is the driver's answer to further calls meanwhile. It is operationPending by default.
	retryError string
	// ownership is how long the kubelet then takes to give the files to the pod's fsGroup. That has no timeout.
	ownership time.Duration
}

// mount is a volume that a kubelet has tried to mount, and that no running pod uses.
type mount struct {
	// wanted is true while a pod on the node waits for the volume.
	wanted bool
	// failures counts the failed attempts, and retryAt is when the next one is due.
	failures int32
	retryAt  time.Time
	// calledAt is when the kubelet began the call for which it still waits, or zero.
	calledAt time.Time
	// uncertain is true if the kubelet must unstage the volume before it reports it as unused.
	uncertain bool

	// staging is true while the driver is at work, and staged once it has finished.
	staging, staged bool
	// publishedAt is when the volume was mounted into the pod's directory, or zero. The pod stays until that is undone.
	publishedAt time.Time
	// left is the work that remains.
	left slowMount
}

func (mt *mount) isPublished() bool { return mt != nil && !mt.publishedAt.IsZero() }

func (mt *mount) changesOwnership() bool { return mt.isPublished() && mt.left.ownership > 0 }

// writes reports whether the driver or the kubelet is changing the volume. The mount may be nil.
func (mt *mount) writes() bool {
	if mt != nil && mt.staging {
		return mt.left.stage > 0
	}
	return mt.changesOwnership()
}

// isInUse reports whether the kubelet lists the volume in volumesInUse. After a final error it does not know that the
// driver is still at work.
func (mt *mount) isInUse() bool {
	return mt.wanted || mt.uncertain || mt.isPublished() || !mt.calledAt.IsZero()
}

// mountRetryAfter returns how long after its first attempt the kubelet tries a mount that has failed so many times. The
// pause begins at 500 ms and doubles up to 122 s, as in Kubernetes' package exponentialbackoff.
func mountRetryAfter(failures int32) (total time.Duration) {
	pause := 500 * time.Millisecond
	for range failures {
		total += pause
		pause = min(2*pause, 122*time.Second)
	}
	return total
}

// backOff sets the time of the next attempt.
func (mt *mount) backOff() {
	// An attempt that was due between two steps of the world counts from then, so that rounding does not add up.
	if time.Since(mt.retryAt) >= time.Second {
		mt.retryAt = time.Now()
	}

	mt.retryAt = mt.retryAt.Add(mountRetryAfter(mt.failures+1) - mountRetryAfter(mt.failures))
	mt.failures++
}

// mountVolume takes the kubelet's next step for a pod whose volume is attached, and reports whether the pod can start.
func (w *world) mountVolume(m *machine, pod *v1.Pod) bool {
	name := workloadOf(pod)
	mt := m.mounts[name]
	if mt == nil {
		mt = &mount{left: w.slowMounts[name]}
		if w.isOnNFS(name) {
			// The kubelet mounts such a volume itself, so no driver checks or formats it.
			mt.left.stage = 0
		}
		m.mounts[name] = mt
	}

	// The kubelet calls the driver only once the Node lists the volume as in use.
	if !mt.wanted {
		mt.wanted = true
		w.reportVolumesInUse(m)
	}

	if !mt.isPublished() {
		w.stageVolume(m, pod, mt)
	}
	if !mt.isPublished() {
		return false
	}

	if mt.changesOwnership() {
		if time.Since(mt.publishedAt)%time.Minute == 30*time.Second {
			w.recordKubeletEvent(pod, "VolumePermissionChangeInProgress", "Setting volume ownership for "+name)
		}
		return false
	}

	// A real kubelet reports each start. It matters only where it shows that earlier errors are over.
	if mt.failures > 0 {
		w.recordKubeletEvent(pod, "Started", "Container started")
	}
	delete(m.mounts, name)
	delete(w.slowMounts, name)
	return true
}

// stageVolume calls the driver if an attempt is due, and handles the answer or the timeout.
func (w *world) stageVolume(m *machine, pod *v1.Pod, mt *mount) {
	if time.Now().Before(mt.retryAt) {
		return
	}

	// This error leaves an uncertain mount uncertain.
	if w.lacksPluginFor(m, workloadOf(pod)) {
		const format = "kubernetes.io/csi: attacher.MountDevice failed to create newCsiDriverClient: driver name %s not found in the list of registered CSI drivers"
		w.failMount(pod, mt, fmt.Sprintf(format, driverOf(workloadOf(pod))))
		return
	}

	cause := ""
	if mt.calledAt.IsZero() {
		mt.calledAt = time.Now()
		cause = w.serveStage(m, workloadOf(pod), mt)
	} else if time.Since(mt.calledAt) >= kubeletCallTimeout {
		cause = callTimesOut
	}

	switch {
	case cause != "":
		mt.uncertain = uncertainError.MatchString(cause)
		w.failMount(pod, mt, cause)
	case mt.staged:
		mt.calledAt = time.Time{}
		mt.publishedAt = time.Now()
	}
}

// serveStage is the driver's NodeStageVolume. It returns the error with which the call fails at once, or "".
func (w *world) serveStage(m *machine, name string, mt *mount) string {
	if mt.staging {
		return cmp.Or(mt.left.retryError, operationPending)
	}
	if w.badVolumes[name] == mountsNowhere {
		return badSuperblock
	}
	if w.mountError != nil && w.mountError(m, name) != "" {
		return w.mountError(m, name)
	}

	state := w.stateOfStorage(m, name)
	if state == storageFails {
		return storageIsAway
	}

	mt.staging = mt.left.stage > 0 || state == storageStalls
	mt.staged = !mt.staging
	return ""
}

// failMount ends an attempt with an error.
func (w *world) failMount(pod *v1.Pod, mt *mount, cause string) {
	mt.calledAt = time.Time{}
	mt.backOff()
	w.recordKubeletEvent(pod, "FailedMount", fmt.Sprintf("MountVolume.MountDevice failed for volume %q : %s", volumeOf(pod), cause))
}

// advanceMounts does one second of the work on a machine's mounts, which needs no API server.
func (w *world) advanceMounts(m *machine) {
	for name, mt := range m.mounts {
		switch {
		case mt.writes() && !w.storage.admits(m, name):
			w.logf("the storage cuts %s off from volume %s in the middle of its mount", m.name, name)
			w.storage.fences++
			w.checkCutOff(m, name)
			delete(m.mounts, name)
		case w.stateOfStorage(m, name) != storageWorks:
		case mt.staging:
			mt.left.stage -= time.Second
			mt.staging = mt.left.stage > 0
			mt.staged = !mt.staging
		case mt.changesOwnership():
			mt.left.ownership -= time.Second
		}
	}
}

// undoMounts cleans up the mounts for which no pod waits any more.
func (w *world) undoMounts(m *machine) {
	for _, name := range slices.Sorted(maps.Keys(m.mounts)) {
		if pod := w.podOf(name); pod != nil && pod.Spec.NodeName == m.name && pod.DeletionTimestamp == nil {
			continue
		}

		mt := m.mounts[name]
		mt.wanted = false

		switch {
		case mt.staging, mt.changesOwnership(): // Neither can be interrupted.
		case mt.isInUse() && w.lacksPluginFor(m, name):
		default:
			delete(m.mounts, name)
		}
	}
}

// kubeletEventName is the same for the repetitions of a message, until the kubelet restarts.
func (w *world) kubeletEventName(pod *v1.Pod, message string) string {
	sum := sha256.Sum256([]byte(string(pod.UID) + w.machine(pod.Spec.NodeName).bootID() + message))
	return fmt.Sprintf("%s.%x", pod.Name, sum[:8])
}

// recordKubeletEvent writes an event about a pod, or counts its repetition.
func (w *world) recordKubeletEvent(pod *v1.Pod, reason, message string) {
	name := w.kubeletEventName(pod, message)
	repeated := fakeapi.TryEdit(w.api, pod.Namespace, name, func(e *v1.Event) {
		e.LastTimestamp = metav1.Now()
		e.Count++
	})
	if repeated {
		return
	}

	w.logf("pod %s on %s: %s: %s", pod.Name, pod.Spec.NodeName, reason, message)
	eventType := v1.EventTypeNormal
	if strings.HasPrefix(reason, "Failed") {
		eventType = v1.EventTypeWarning
	}

	w.api.Add(&v1.Event{
		Type:           eventType,
		ObjectMeta:     metav1.ObjectMeta{Namespace: pod.Namespace, Name: name},
		InvolvedObject: v1.ObjectReference{Kind: "Pod", Namespace: pod.Namespace, Name: pod.Name, UID: pod.UID},
		Source:         v1.EventSource{Component: "kubelet", Host: pod.Spec.NodeName},
		Reason:         reason,
		Message:        message,
		FirstTimestamp: metav1.Now(),
		LastTimestamp:  metav1.Now(),
		Count:          1,
	})
}
