package model

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// component is a program of the control plane. It runs as a static pod, and so outlives its kubelet.
type component string

const (
	etcd      component = "etcd"
	apiServer component = "kube-apiserver"
)

var roleLabels = map[component]string{etcd: "node-role.kubernetes.io/etcd", apiServer: "node-role.kubernetes.io/control-plane"}

// roles names the nodes of each component. One without nodes runs outside the cluster.
type roles map[component][]string

// stacked is the control plane of kubeadm.
var stacked = roles{etcd: {"n0", "n1", "n2"}, apiServer: {"n0", "n1", "n2"}}

// labelsOf gives a node with both components only the label of the control plane, as kubeadm does.
func (r roles) labelsOf(node string) map[string]string {
	for _, c := range []component{apiServer, etcd} {
		if slices.Contains(r[c], node) {
			return map[string]string{roleLabels[c]: "true"}
		}
	}
	return nil
}

// serves reports whether a component works on a machine that has it.
func (m *machine) serves(c component) bool { return m.isBooted() && m.crashed != c }

// controlPlaneWorks reports whether etcd has its quorum and an API server is left, given which members serve.
func (w *world) controlPlaneWorks(serves func(*machine, component) bool) bool {
	for c, nodes := range w.roles {
		needed := 1
		if c == etcd {
			needed = len(nodes)/2 + 1
		}
		for _, name := range nodes {
			if serves(w.machine(name), c) {
				needed--
			}
		}
		if needed > 0 {
			return false
		}
	}
	return true
}

func (w *world) hasControlPlane() bool { return w.controlPlaneWorks((*machine).serves) }

// reportMirrorPods is the part of a kubelet that shows its static pods in the API.
func (w *world) reportMirrorPods(m *machine) {
	for _, c := range []component{etcd, apiServer} {
		if !slices.Contains(w.roles[c], m.name) {
			continue
		}
		name := string(c) + "-" + m.name
		if w.pods[name] == nil {
			pod := newPod(name, m.name, "Node")
			pod.Namespace, pod.Spec.Tolerations = metav1.NamespaceSystem, toleratesAll
			pod.Labels = map[string]string{"component": string(c), "tier": "control-plane"}
			pod.Annotations = map[string]string{v1.MirrorPodAnnotationKey: name}
			w.api.Add(pod)
			w.readChanges()
		}
		if saysReady(w.pods[name]) != m.serves(c) {
			w.editPod(name, func(pod *v1.Pod) { setRunning(pod, m.serves(c)) })
		}
	}
}

// setAPIDown begins or ends an outage that no machine has caused.
func (w *world) setAPIDown(down bool) {
	w.outage = down
	w.syncAPI()
}

// syncAPI stops or starts the API. After an outage the kubelets take up to 17 seconds to renew their Leases.
func (w *world) syncAPI() {
	down := w.outage || !w.hasControlPlane()
	if w.apiDown == down {
		return
	}
	w.logf("the API server is down: %v", down)
	if w.apiDown = down; down {
		w.apiDownAt = time.Now()
		return
	}
	if time.Since(w.apiDownAt) > 5*time.Second {
		w.recoveredAt = time.Now()
	}
	for i, m := range w.machines {
		if m.started {
			m.started, m.renewAt = false, time.Now().Add(17*time.Second/time.Duration(1+i*i))
		}
	}
}
