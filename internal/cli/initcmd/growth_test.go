package initcmd

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/growth"
)

// largeCluster has machines of two platforms in three zones. Each node has a pod with a local volume, and one with a
// volume of one of three drivers.
func largeCluster(w *world, nodes int) {
	drivers := []string{"rook-ceph.rbd.csi.ceph.com", "csi.vsphere.vmware.com", "nfs.csi.k8s.io"}
	w.driver(drivers[0], true, "ceph-block", "ceph-retained")
	w.driver(drivers[1], true, "thin-csi")
	w.driver(drivers[2], false, "nfs")
	w.class("local-path", "rancher.io/local-path")
	w.nodes(3, "control-#", "", controlPlane)

	for i := range nodes {
		node, inZone := fmt.Sprint("worker-", i), fmt.Sprint(zone, "zone-", i%3)
		providerID := []string{"", fmt.Sprintf("vsphere://4201bbbb-0000-4000-8000-%012d", i)}[i%2]
		w.node(node, providerID, inZone)

		w.namespace = fmt.Sprint("team-", i/10)
		w.database(fmt.Sprint("cache-", i), node, "", v1.LabelHostname+"="+node)

		pod, _ := w.database(fmt.Sprint("db-", i), node, drivers[i%len(drivers)], inZone)
		pod.OwnerReferences[0].Kind = []string{"StatefulSet", "ReplicaSet", "Cluster", "Job"}[i%4]
		w.budget(pod.Name, int32(i%5))
	}
}

// remembering answers each URL as it did the first time. The fake API server sorts all objects for each page, which would
// count as the command's work.
func remembering(api http.Handler) http.HandlerFunc {
	var mu sync.Mutex
	answers := map[string]*httptest.ResponseRecorder{}

	return func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()

		answer := answers[r.RequestURI]
		if answer == nil {
			answer = httptest.NewRecorder()
			api.ServeHTTP(answer, r)
			answers[r.RequestURI] = answer
		}

		maps.Copy(w.Header(), answer.Header())
		w.WriteHeader(answer.Code)
		w.Write(answer.Body.Bytes())
	}
}

// BenchmarkGrowth runs the whole command.
func BenchmarkGrowth(b *testing.B) {
	growth.Compare(b, "many nodes and volumes", 500, func(nodes int) func() {
		kubeconfig := kubeconfigFor(b, remembering(apiServerOf(b, func(w *world) { largeCluster(w, nodes) })))
		lastEntry := fmt.Sprint("worker-", nodes-2)

		work := func() {
			stdout, _ := run(b, 0, "--agent=redfish", "--kubeconfig="+kubeconfig)
			if !strings.Contains(stdout, lastEntry) || !strings.Contains(stdout, "team-0/cache-0") {
				b.Fatalf("the output lacks the entry of %s, or the pods with local volumes:\n%.3000s", lastEntry, stdout)
			}
		}
		work() // for the server to remember
		return work
	})
}
