package model

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/detachfence"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

const arrayIsBusy = "rpc error: code = Internal desc = the array is busy"

func attacherFinalizer() string {
	return "external-attacher/" + strings.ReplaceAll(blockDriver, ".", "-")
}

// attacher is external-attacher, beside a driver that does not list the published nodes. The zero value has just started.
type attacher struct {
	down bool
	// fails: the driver refuses to unpublish, and publishFails to publish.
	fails, publishFails bool
	// refusesNode is a node to which no volume can be published.
	refusesNode string
	// needsNode: the driver refuses to unpublish from a node whose Node is deleted, because it cannot find the machine.
	needsNode bool
	// pausesUntil is when it next retries a publish that has failed.
	pausesUntil time.Time
	// diesMidway: it restarts between the two writes that end a detach.
	diesMidway bool
	// attachTakes is the time from the creation of an attachment until its publish lands, even if it is deleted meanwhile.
	attachTakes time.Duration
	backoffs    map[types.UID]detachBackoff
}

// detachBackoff ends early if the annotations of the attachment change.
type detachBackoff struct {
	pause       time.Duration
	until       time.Time
	annotations map[string]string
}

func (w *world) runAttacher() {
	if !w.detachFence || w.attacher.down || w.apiDown {
		return
	}
	w.readChanges()
	for _, name := range slices.Sorted(maps.Keys(w.attachments)) {
		switch va := w.attachments[name]; {
		case va.DeletionTimestamp == nil && !va.Status.Attached, w.attaching.Has(va.UID):
			w.publish(name, va)
		case va.DeletionTimestamp != nil && slices.Contains(va.Finalizers, attacherFinalizer()):
			w.detach(name, va)
		}
	}
}

func (w *world) publish(name string, va *storagev1.VolumeAttachment) {
	if !w.attaching.Has(va.UID) {
		w.attaching.Insert(va.UID)
		w.editAttachment(name, func(va *storagev1.VolumeAttachment) { va.Finalizers = append(va.Finalizers, attacherFinalizer()) })
	}

	fails := w.attacher.publishFails || w.attacher.refusesNode == va.Spec.NodeName || w.badVolumes[name] == attachesNowhere
	switch {
	case fails && va.DeletionTimestamp != nil:
		w.attaching.Delete(va.UID)
	case va.Status.AttachError != nil && time.Now().Before(w.attacher.pausesUntil):
		w.reportFailedAttach(name, va)
	case fails:
		if va.Status.AttachError == nil || isAttachRetryDue(va) {
			w.editAttachment(name, func(va *storagev1.VolumeAttachment) {
				va.Status.AttachError = &storagev1.VolumeError{Time: metav1.Now(), Message: arrayIsBusy}
			})
		}
		w.reportFailedAttach(name, va)
	case time.Since(va.CreationTimestamp.Time) >= w.attacher.attachTakes:
		w.attaching.Delete(va.UID)
		w.storage.publish(publication{name, va.Spec.NodeName})
		w.editAttachment(name, func(va *storagev1.VolumeAttachment) { va.Status = storagev1.VolumeAttachmentStatus{Attached: true} })
	}
}

// isAttachRetryDue has the pace of a kubelet's retries.
func isAttachRetryDue(va *storagev1.VolumeAttachment) bool {
	age := time.Since(va.CreationTimestamp.Time).Truncate(time.Second)
	var failures int32
	for mountRetryAfter(failures) < age {
		failures++
	}
	return mountRetryAfter(failures).Truncate(time.Second) == age
}

// reportFailedAttach is the attach-detach controller, which repeats the attachment's error whether or not it is new.
func (w *world) reportFailedAttach(name string, va *storagev1.VolumeAttachment) {
	if pod := w.podOf(name); isAttachRetryDue(va) && pod != nil && pod.Spec.NodeName == va.Spec.NodeName {
		w.recordKubeletEvent(pod, "FailedAttachVolume", fmt.Sprintf("AttachVolume.Attach failed for volume %q : %s", name, arrayIsBusy))
	}
}

func (w *world) detach(name string, va *storagev1.VolumeAttachment) {
	if ignored := w.storage.ignores; ignored != nil && ignored.name == va.Spec.NodeName {
		return
	}

	last := w.attacher.backoffs[va.UID]
	if time.Now().Before(last.until) && maps.Equal(last.annotations, va.Annotations) {
		return
	}
	if w.attacher.fails || w.attacher.needsNode && w.nodes[va.Spec.NodeName] == nil {
		w.attacher.backOff(va, min(max(2*last.pause, time.Second), 5*time.Minute))
		w.editAttachment(name, func(va *storagev1.VolumeAttachment) {
			va.Status.DetachError = &storagev1.VolumeError{Time: metav1.Now(), Message: "the array is busy"}
		})
		return
	}

	w.detachBeganAt[publication{name, va.Spec.NodeName}] = va.DeletionTimestamp.Time
	if left := w.storage.unpublish(publication{name, va.Spec.NodeName}); left > 0 {
		return
	}

	w.logf("the attacher detaches volume %s from %s", name, va.Spec.NodeName)
	if w.editAttachment(name, dropAttacherFinalizer); !w.attacher.diesMidway {
		w.editAttachment(name, markDetached)
	}
}

func (a *attacher) backOff(va *storagev1.VolumeAttachment, pause time.Duration) {
	if a.backoffs == nil {
		a.backoffs = map[types.UID]detachBackoff{}
	}
	a.backoffs[va.UID] = detachBackoff{pause, time.Now().Add(pause), va.Annotations}
}

func dropAttacherFinalizer(va *storagev1.VolumeAttachment) {
	va.Finalizers = slices.DeleteFunc(va.Finalizers, func(name string) bool { return name == attacherFinalizer() })
}

func markDetached(va *storagev1.VolumeAttachment) { va.Status = storagev1.VolumeAttachmentStatus{} }

// editAttachment does nothing if the volume has none.
func (w *world) editAttachment(name string, edit func(*storagev1.VolumeAttachment)) {
	if w.readChanges(); w.attachments[name] != nil {
		fakeapi.Edit(w.api, "", w.attachments[name].Name, edit)
		w.readChanges()
	}
}

// isKeptOff is the admission policy of the detach fence.
func (w *world) isKeptOff(attachment string) (denied bool) {
	if cm := fakeapi.Get[v1.ConfigMap](w.api, namespace, detachfence.ConfigMap); cm != nil && !w.noKeepOff {
		_, denied = cm.Data[attachment]
	}
	return denied
}

// isClosed is the part of that policy that denies all new attachments on a node.
func (w *world) isClosed(node string) bool {
	cm := fakeapi.Get[v1.ConfigMap](w.api, namespace, detachfence.ConfigMap)
	return cm != nil && !w.noKeepOff && strings.Contains(fmt.Sprint(cm.Data), fmt.Sprintf(`"node":%q,"driver":%q`, node, blockDriver))
}

// answerProbe denies the dry run by which ha-sidecar checks that policy.
func (w *world) answerProbe(req *http.Request) error {
	if req.Method != http.MethodPatch || !req.URL.Query().Has("dryRun") || fakeapi.ParseRequest(req).Resource != "volumeattachments" {
		return nil
	}
	var patch metav1.PartialObjectMetadata
	if check(json.NewDecoder(req.Body).Decode(&patch)); w.isKeptOff(patch.Annotations[detachfence.AnnotationProbe]) {
		return errors.New(detachfence.DenialMarker)
	}
	return nil
}
