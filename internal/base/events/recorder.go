// Package events records Kubernetes Events: best effort, aggregated, and without blocking the caller.
package events

import (
	"context"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/scheme"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/tools/record"

	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
)

// The rate limit per object keeps a flapping object from flooding the API server. One failover records
// four events on a pod.
const (
	burstPerObject = 25
	ratePerSecond  = 1.0 / 60
)

// maxMessage limits the message of an event, in bytes. The API server does not limit it for events of the core group.
const maxMessage = 4096

// Recorder is a record.EventRecorder that cuts long messages, and can be shut down.
type Recorder struct {
	record.EventRecorder
	broadcaster record.EventBroadcaster
}

// New returns a recorder that writes as component. Give it a dedicated client, and call Shutdown when
// done.
func New(ctx context.Context, client kubernetes.Interface, component string) *Recorder {
	b := record.NewBroadcaster(
		record.WithContext(ctx),
		record.WithCorrelatorOptions(record.CorrelatorOptions{BurstSize: burstPerObject, QPS: ratePerSecond}))
	b.StartRecordingToSink(&typedcorev1.EventSinkImpl{Interface: client.CoreV1().Events("")})
	return &Recorder{EventRecorder: b.NewRecorder(scheme.Scheme, v1.EventSource{Component: component}), broadcaster: b}
}

// Event implements record.EventRecorder.
func (r *Recorder) Event(object runtime.Object, eventType, reason, message string) {
	r.EventRecorder.Event(object, eventType, reason, text.Truncate(message, maxMessage))
}

// Eventf implements record.EventRecorder.
func (r *Recorder) Eventf(object runtime.Object, eventType, reason, format string, args ...any) {
	r.Event(object, eventType, reason, fmt.Sprintf(format, args...))
}

// AnnotatedEventf implements record.EventRecorder.
func (r *Recorder) AnnotatedEventf(object runtime.Object, annotations map[string]string, eventType, reason, format string, args ...any) {
	r.EventRecorder.AnnotatedEventf(object, annotations, eventType, reason, "%s", text.Truncate(fmt.Sprintf(format, args...), maxMessage))
}

// Shutdown drops undelivered events.
func (r *Recorder) Shutdown() { r.broadcaster.Shutdown() }

// Route returns a recorder that sends events with the given reasons to bulk and all others to normal, so
// that a flood of routine events cannot delay the rest.
func Route(normal, bulk record.EventRecorder, reasons ...string) record.EventRecorder {
	return router{EventRecorder: normal, bulk: bulk, reasons: reasons}
}

type router struct {
	record.EventRecorder
	bulk    record.EventRecorder
	reasons []string
}

func (r router) recorderFor(reason string) record.EventRecorder {
	if slices.Contains(r.reasons, reason) {
		return r.bulk
	}
	return r.EventRecorder
}

// Event implements record.EventRecorder.
func (r router) Event(object runtime.Object, eventType, reason, message string) {
	r.recorderFor(reason).Event(object, eventType, reason, message)
}

// Eventf implements record.EventRecorder.
func (r router) Eventf(object runtime.Object, eventType, reason, format string, args ...any) {
	r.recorderFor(reason).Eventf(object, eventType, reason, format, args...)
}

// AnnotatedEventf implements record.EventRecorder.
func (r router) AnnotatedEventf(object runtime.Object, annotations map[string]string, eventType, reason, format string, args ...any) {
	r.recorderFor(reason).AnnotatedEventf(object, annotations, eventType, reason, format, args...)
}
