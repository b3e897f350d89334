package model

import (
	"errors"
	"time"

	v1 "k8s.io/api/core/v1"
)

var errNoQuorum = errors.New("the storage has no quorum")

// daemonEviction is the default toleration of a node that does not respond.
const daemonEviction = 5 * time.Minute

func daemonOf(node string) string { return "mon-" + node }

// runDaemons is the Deployment of each storage daemon, which is tied to its node, and tolerates no hold.
func (w *world) runDaemons() {
	for _, name := range w.storageNodes {
		switch pod := w.pods[daemonOf(name)]; {
		case pod == nil:
			pod = newPod(daemonOf(name), "", "ReplicaSet")
			pod.Spec.NodeSelector, pod.Status = map[string]string{v1.LabelHostname: name}, v1.PodStatus{Phase: v1.PodPending}
			w.api.Add(pod)
		case pod.Spec.NodeName == "":
			if isSchedulable(w.nodes[name]) {
				w.editPod(pod.Name, func(pod *v1.Pod) { pod.Spec.NodeName = name; setRunning(pod, true) })
			}
		case time.Since(w.machine(name).renewed) > daemonEviction:
			w.forceDelete(pod.Name)
		}
	}
}

// checkQuorum fails unless most of the storage's daemons run. Storage outside the cluster has none.
func (s *storage) checkQuorum() (err error) {
	s.w.do(func() {
		running := 0
		for _, name := range s.w.storageNodes {
			if pod := s.w.pods[daemonOf(name)]; pod != nil && pod.Spec.NodeName != "" && s.w.machine(name).started {
				running++
			}
		}
		if len(s.w.storageNodes) > 0 && 2*running <= len(s.w.storageNodes) {
			err = errNoQuorum
		}
	})
	return err
}
