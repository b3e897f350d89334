package model

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// monitorGrace is --node-monitor-grace-period.
const monitorGrace = 50 * time.Second

// maxWaitForUnmount is how long the attach-detach controller waits for a node that is not Ready to unmount a volume.
const maxWaitForUnmount = 6 * time.Minute

// runKubernetes is kube-controller-manager and the scheduler. They go on while only others have lost the API
// server, which is the worse case.
func (w *world) runKubernetes() {
	if !w.hasControlPlane() || w.blackout || time.Now().Before(w.kubernetesStartedAt) {
		return
	}
	for _, m := range w.machines {
		// A controller that has just started gives each node the whole grace period.
		silence := min(time.Since(m.renewed), time.Since(w.kubernetesStartedAt))
		if node := w.nodes[m.name]; node != nil && !nodestate.Reported(node).Unknown() && silence >= monitorGrace {
			w.setReady(m.name, v1.ConditionUnknown)
		}
		w.markPodsNotReady(m)
		w.runLifecycle(m)
	}
	w.deletePods()
	w.runDaemons()
	w.runDeployments()
	w.runJobs()
	for _, template := range w.allWorkloads() {
		if needsAttachment(template.Name) {
			w.syncAttachment(template.Name)
		}
		switch pod := w.podOf(template.Name); {
		case w.unwanted[template.Name]:
		case template.OwnerReferences[0].Kind == "Pod":
			w.syncOwnedPod(template)
		case pod != nil && pod.Spec.NodeName == "":
			w.schedule(template, pod)
		case !w.hasController(template), !w.predecessorsAreReady(template), w.hasOldEphemeralVolume(template):
		case pod == nil:
			w.createSuccessor(template)
		case wasShutDown(pod) && pod.DeletionTimestamp == nil:
			w.forceDelete(pod.Name) // The API server gives a pod that has ended no grace period.
		}
		w.syncEphemeralVolume(template)
	}
	w.syncScratchVolumes()
}

// markPodsNotReady acts once when a node stops being Ready. It leaves the statuses of containers as they are.
func (w *world) markPodsNotReady(m *machine) {
	node, wasReady := w.nodes[m.name], m.seenReady
	if node == nil {
		return
	}
	m.hasJoined = m.hasJoined || nodestate.Reported(node).Ready()
	if m.seenReady = nodestate.Reported(node).Ready(); m.seenReady || !wasReady {
		return
	}
	for _, pod := range w.podsOn(m.name) {
		if looksReady(pod) {
			notReady := v1.PodCondition{Type: v1.PodReady, Status: v1.ConditionFalse, Reason: podCondition(pod, v1.PodReady).Reason}
			w.editPod(pod.Name, func(pod *v1.Pod) { setCondition(pod, notReady) })
		}
	}
}

// syncAttachment attaches a volume where its pod is, once it is detached elsewhere.
func (w *world) syncAttachment(name string) {
	var wanted string
	if pod := w.podOf(name); pod != nil && needsItsVolumes(pod) {
		wanted = pod.Spec.NodeName
	}
	switch attachment := w.attachments[name]; {
	case attachment == nil && wanted != "":
		w.attach(name, wanted)
	case attachment == nil:
	case attachment.Spec.NodeName == wanted, w.hasPodOn(attachment.Spec.NodeName, name):
		delete(w.unwantedSince, attachment.UID)
	case w.mayDetach(name, w.machine(attachment.Spec.NodeName)):
		fakeapi.Delete[storagev1.VolumeAttachment](w.api, "", attachment.Name)
	default:
		w.detachAfterTimeout(name, attachment)
	}
}

// hasPodOn reports whether a node has a pod of a workload that needs its volume.
func (w *world) hasPodOn(node, workload string) bool {
	return slices.ContainsFunc(w.podsOn(node), func(pod *v1.Pod) bool { return workloadOf(pod) == workload && needsItsVolumes(pod) })
}

// needsItsVolumes is the opposite of Kubernetes' IsPodTerminated. A pod that is being deleted needs them until its
// kubelet reports that no container runs, so an eviction from a dead node starts no timer for a detach.
func needsItsVolumes(pod *v1.Pod) bool {
	runs := slices.ContainsFunc(pod.Status.ContainerStatuses, func(c v1.ContainerStatus) bool { return c.State.Running != nil })
	hasStopped := pod.DeletionTimestamp != nil && !runs
	return !kube.Finished(pod) && !hasStopped
}

// mayDetach goes by the last status of a Node that has been deleted.
func (w *world) mayDetach(name string, m *machine) bool {
	node := w.nodes[m.name]
	if node == nil {
		return m.lastNode != nil && !kube.VolumeInUse(m.lastNode, uniqueName(name))
	}
	return hasOutOfService(node) || !kube.VolumeInUse(node, uniqueName(name))
}

// detachAfterTimeout is Kubernetes' forced detach of a volume that is still mounted. Its timer runs from when no pod
// on the node needs the volume, whatever the state of the node. At its end the Node must be not Ready, or deleted.
func (w *world) detachAfterTimeout(name string, attachment *storagev1.VolumeAttachment) {
	if w.unwantedSince[attachment.UID].IsZero() {
		w.unwantedSince[attachment.UID] = time.Now()
	}
	node := w.nodes[attachment.Spec.NodeName]
	healthy := node != nil && nodestate.Reported(node).Ready()
	if healthy || attachment.DeletionTimestamp != nil || time.Since(w.unwantedSince[attachment.UID]) <= maxWaitForUnmount {
		return
	}
	w.logf("Kubernetes detaches volume %s from %s by force", name, attachment.Spec.NodeName)
	w.forcedDetaches++
	fakeapi.Delete[storagev1.VolumeAttachment](w.api, "", attachment.Name)
}

func uniqueName(name string) v1.UniqueVolumeName {
	return volume.UniqueName(blockDriver, volume.Handle(name))
}

// attach also does the work of the vendor's attacher, unless the world has one.
func (w *world) attach(name, node string) {
	attachment := &storagev1.VolumeAttachment{
		ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprintf("csi-%x", sha256.Sum256([]byte(name+blockDriver+node))), CreationTimestamp: metav1.Now()},
		Spec:       storagev1.VolumeAttachmentSpec{Attacher: blockDriver, NodeName: node, Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: &name}},
		Status:     storagev1.VolumeAttachmentStatus{Attached: !w.sidecar && !w.detachFence},
	}
	if w.detachStalled {
		attachment.Finalizers = []string{"external-attacher"}
	}
	if !w.isKeptOff(attachment.Name) && !w.isClosed(node) {
		w.api.Add(attachment)
	}
}
