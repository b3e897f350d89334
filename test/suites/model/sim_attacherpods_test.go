package model

import (
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// This file runs the vendor's attacher in two pods, which a drain moves to other nodes. They keep their own
// connections to the API server while a kubelet has none, and they do not release their Lease when they exit.

const (
	attacherLeaseDuration = 15 * time.Second
	attacherRetryPeriod   = 5 * time.Second
)

var attacherReplicas = []string{"attacher-a", "attacher-b"}

// attacherLeader is the holder of the attacher's Lease.
type attacherLeader struct {
	pod     string
	renewed time.Time
	// silentUntil is when the attacher on each node has a connection to the API server again.
	silentUntil map[string]time.Time
}

func (w *world) deployAttacher() { w.deployAttacherOn([]string{"n1", "n2"}) }

// deployAttacherOn lets the pod on the first node lead.
func (w *world) deployAttacherOn(nodes []string, args ...string) {
	for i, node := range nodes {
		pod := newPod(attacherReplicas[i], node, "ReplicaSet")
		pod.Spec.Containers[0].Args = args
		pod.Spec.Containers[0].Name = "csi-attacher"
		w.deployments = append(w.deployments, pod.DeepCopy())
		w.api.Add(pod)
	}
	w.api.Add(&coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: attacherLease}})
	w.attacherLeader = &attacherLeader{silentUntil: map[string]time.Time{}}
}

func (w *world) canLead(pod *v1.Pod) bool {
	if pod == nil || kube.Finished(pod) || w.apiDown {
		return false
	}

	node := pod.Spec.NodeName
	return !w.machine(node).isSilent() && time.Now().After(w.attacherLeader.silentUntil[node])
}

func (w *world) runAttacherDeployment() {
	leader := w.attacherLeader
	if leader == nil {
		return
	}
	for _, name := range attacherReplicas {
		if pod := w.podOfDeployment(name); time.Since(leader.renewed) > attacherLeaseDuration && w.canLead(pod) {
			w.logf("pod %s on %s is the active attacher", pod.Name, pod.Spec.NodeName)
			w.renewAttacherLease(pod.Name)
		}
	}
	w.attacher.down = !w.canLead(w.pods[leader.pod])
	if !w.attacher.down && time.Since(leader.renewed) >= attacherRetryPeriod {
		w.renewAttacherLease(leader.pod)
	}
}

func (w *world) renewAttacherLease(pod string) {
	fakeapi.Edit(w.api, namespace, attacherLease, func(lease *coordinationv1.Lease) {
		if pod != w.attacherLeader.pod {
			lease.Spec.HolderIdentity, lease.Spec.AcquireTime = &pod, new(metav1.NowMicro())
		}
		lease.Spec.RenewTime, lease.Spec.LeaseDurationSeconds = new(metav1.NowMicro()), new(int32(seconds(attacherLeaseDuration)))
	})
	w.attacherLeader.pod = pod
	w.attacherLeader.renewed = time.Now()
}
