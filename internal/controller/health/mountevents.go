package health

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	// reasonFailedMount and, for a raw block volume, reasonFailedMap are the reasons of the kubelet's events.
	reasonFailedMount = "FailedMount"
	reasonFailedMap   = "FailedMapVolume"

	// reasonFailedAttach is that of kube-controller-manager's event, which it repeats at the same pace.
	reasonFailedAttach = "FailedAttachVolume"

	// A mount counts as failing once its errors span more than mountFailureFactor times Config.ConfirmAfter, a minute by default.
	mountFailureFactor = 6
	// slowMountFactor replaces that while the driver may still be at work, as in a check of the filesystem. The first such
	// error comes only with the kubelet's timeout of two minutes.
	slowMountFactor = 12

	// eventBurst is how many events of one pod a kubelet sends, before it drops all but one in five minutes.
	eventBurst = 25
)

// beforeCode precedes the driver's status code, in an error of gRPC or of our own attacher.
const beforeCode = `(code = |calling \S*ControllerPublishVolume: )`

// Kubernetes shows the cause of a failed mount only in the event's message.
var (
	answerOfDriver = regexp.MustCompile(beforeCode)
	stillAtWork    = regexp.MustCompile(beforeCode + `(DeadlineExceeded|Canceled|Aborted)|context deadline exceeded`)
	noPlugin       = regexp.MustCompile(`not found in the list of registered CSI drivers|code = Unavailable desc = connection error|ControllerPublishVolume: Unavailable`)
)

// reasonsAfterMount are those of the events that the kubelet sends only once a pod has all its volumes.
var reasonsAfterMount = []string{"Pulling", "Pulled", "Started", "FailedCreatePodSandBox"}

// lastingMountError returns the last error of a mount that has failed for long enough by the kubelet's clock, and a
// summary of all its errors. Otherwise the message is empty. While the driver refuses to attach the volume, those errors
// count too.
func lastingMountError(events []v1.Event, w mountWait, attachErr *storagev1.VolumeError, confirmAfter time.Duration, now time.Time) (message string, errs volume.MountErrors) {
	events = slices.DeleteFunc(slices.Clone(events), func(e v1.Event) bool { return e.InvolvedObject.UID != w.uid })
	mountedAt := lastMountedAt(events)

	for i := range events {
		e := &events[i]
		isRefusal := attachErr != nil && isAttachError(e)
		isError := isMountError(e) || isRefusal
		if !isError || !e.LastTimestamp.After(mountedAt) {
			continue
		}

		// An eviction takes all of the pod's volumes along, so a call for any of them counts.
		if stillAtWork.MatchString(e.Message) {
			errs.TimedOut = true
		}

		// The kubelet names the volume in the message. Another volume's error says nothing about this one.
		if !strings.Contains(e.Message, fmt.Sprintf(" failed for volume %q", w.pv)) {
			continue
		}

		errs.First = move.Earlier(errs.First, e.FirstTimestamp.Time)
		if !e.LastTimestamp.Time.Before(errs.Last) {
			errs.Last = e.LastTimestamp.Time
			message = e.Message
		}
	}
	errs.NoPlugin = noPlugin.MatchString(message)

	// Four volumes use up the burst in half a minute. The pod still waits, so the silence after that is no sign of success.
	// The kubelet retries them together, so the few events that pass stand for all.
	failsUntil := errs.Last
	if count, last := countMountErrors(events, mountedAt); count >= eventBurst && message != "" {
		errs.Last = move.Latest(errs.Last, last)
		failsUntil = move.Latest(errs.Last, now)
	}

	// kube-controller-manager's events repeat the error in the VolumeAttachment, while the attacher backs off for minutes.
	errs.Tried = errs.Last
	if attachErr != nil && answerOfDriver.MatchString(attachErr.Message) {
		errs.Tried = move.Earlier(errs.Last, attachErr.Time.Time)
	}

	needed := mountFailureFactor * confirmAfter
	if errs.TimedOut {
		needed = slowMountFactor * confirmAfter
	}

	// Mounts often fail for a while and then succeed, for example while an attach is under way.
	if failsUntil.Sub(errs.First) <= needed {
		return "", errs
	}
	return message, errs
}

// countMountErrors counts the failed mounts of all of a pod's volumes since a time, and returns when the last one was.
func countMountErrors(events []v1.Event, since time.Time) (count int32, last time.Time) {
	for i := range events {
		if e := &events[i]; isMountError(e) && e.LastTimestamp.After(since) {
			count += max(e.Count, 1)
			last = move.Latest(last, e.LastTimestamp.Time)
		}
	}
	return count, last
}

// laterMountErrors returns the more recent of two summaries. It keeps a timeout of either one, because the event about
// a timeout expires after an hour, and the driver's call can last longer.
func laterMountErrors(a, b volume.MountErrors) volume.MountErrors {
	later := b
	if a.Last.After(b.Last) {
		later = a
	}
	later.TimedOut = a.TimedOut || b.TimedOut
	return later
}

// lastMountedAt returns when a pod's events last showed it with all its volumes, or zero.
func lastMountedAt(events []v1.Event) (at time.Time) {
	for i := range events {
		if e := &events[i]; slices.Contains(reasonsAfterMount, e.Reason) && e.LastTimestamp.After(at) {
			at = e.LastTimestamp.Time
		}
	}
	return at
}

// isMountError reports whether an event is about a volume that did not mount. A missing Secret or ConfigMap
// does not count, because it is missing on every node.
func isMountError(e *v1.Event) bool {
	failed := e.Reason == reasonFailedMount || e.Reason == reasonFailedMap
	return failed && strings.Contains(e.Message, " failed for volume ") && !kube.NamesMissingObject(e.Message)
}

// isAttachError reports whether an event has the driver's final answer to an attach. A csi-attacher that does not answer
// says nothing about the node, and neither does a call that is still running.
func isAttachError(e *v1.Event) bool {
	isOpen := stillAtWork.MatchString(e.Message) || strings.Contains(e.Message, "timed out waiting for")
	return e.Reason == reasonFailedAttach && !isOpen && !kube.NamesMissingObject(e.Message)
}
