package dependency

import (
	"slices"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

func isDNS(pod *v1.Pod) bool {
	return pod.Namespace == metav1.NamespaceSystem && slices.Contains([]string{"kube-dns", "coredns"}, pod.Labels["k8s-app"])
}

// checkDNS warns if all ready DNS pods are on one node. It changes no forecast, since it is not known whether the
// driver resolves names.
func (c *check) checkDNS() {
	node := c.readyAmong(filter(c.allPods, isDNS)).onlyNode()
	if node != "" {
		c.warn(status.Problem{
			Code:    status.DNSOnOneNode,
			Message: "all ready pods of the cluster's DNS are on node " + node + "; if that node died, a driver or a fence that needs them would wait for their replacement",
			Remedy:  "run two replicas of the DNS server, on different nodes",
		})
	}
}

// isPrometheus goes by the label that the Prometheus Operator and the community's chart give to the server.
func isPrometheus(pod *v1.Pod) bool { return pod.Labels["app.kubernetes.io/name"] == "prometheus" }

// checkPrometheus warns if the alerts would stop together with one node.
func (c *check) checkPrometheus() {
	node := c.readyAmong(filter(c.allPods, isPrometheus)).onlyNode()
	if node != "" {
		c.warn(status.Problem{
			Code:    status.PrometheusOnOneNode,
			Message: "all ready pods of Prometheus are on node " + node + "; if that node died, no alert would fire until Prometheus runs again",
			Remedy:  "run two replicas of Prometheus and of Alertmanager, on different nodes",
		})
	}
}
