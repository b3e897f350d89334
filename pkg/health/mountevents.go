package health

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
)

const (
	// reasonFailedMount and, for a raw block volume, reasonFailedMap are the reasons of the kubelet's events.
	reasonFailedMount = "FailedMount"
	reasonFailedMap   = "FailedMapVolume"

	// A mount counts as failing once its errors span more than mountFailureFactor times Config.ConfirmAfter, a minute by default.
	mountFailureFactor = 6
	// slowMountFactor replaces that while the driver may still be at work, as in a check of the filesystem. The first such
	// error comes only with the kubelet's timeout of two minutes.
	slowMountFactor = 12
)

// Kubernetes shows the cause of a failed mount only in the event's message.
var (
	missingObject = regexp.MustCompile(`(?i)(secret|configmap)s? "[^"]*" not found`)
	stillAtWork   = regexp.MustCompile(`code = (DeadlineExceeded|Aborted)`)
)

// reasonsAfterMount are those of the events that the kubelet sends only once a pod has all its volumes.
var reasonsAfterMount = []string{"Pulling", "Pulled", "Started", "FailedCreatePodSandBox"}

// lastingMountError returns the last error of a mount that has failed for long enough by the kubelet's clock, or "".
func lastingMountError(events []v1.Event, w mountWait, confirmAfter time.Duration) (message string) {
	events = slices.DeleteFunc(slices.Clone(events), func(e v1.Event) bool { return e.InvolvedObject.UID != w.uid })
	mountedAt := lastMountedAt(events)
	var first, last time.Time
	for i := range events {
		e := &events[i]
		if !isMountError(e, w.pv) || !e.LastTimestamp.After(mountedAt) {
			continue
		}
		if from := e.FirstTimestamp.Time; first.IsZero() || from.Before(first) {
			first = from
		}
		if to := e.LastTimestamp.Time; !to.Before(last) {
			last, message = to, e.Message
		}
	}
	needed := mountFailureFactor * confirmAfter
	if stillAtWork.MatchString(message) {
		needed = slowMountFactor * confirmAfter
	}
	if last.Sub(first) <= needed {
		return ""
	}
	return message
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

// isMountError reports whether an event is about a PersistentVolume that did not mount. A missing Secret or ConfigMap
// does not count, because it is missing on every node.
func isMountError(e *v1.Event, pv string) bool {
	failed := e.Reason == reasonFailedMount || e.Reason == reasonFailedMap
	return failed && strings.Contains(e.Message, fmt.Sprintf(" failed for volume %q", pv)) && !missingObject.MatchString(e.Message)
}
