//go:build integration && real

package real

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/health"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
)

// helmValues give each replica's driver a control socket, and a slow machine time for a drain.
var helmValues = []string{
	"driver.env[0].name=POD_NAME", "driver.env[0].valueFrom.fieldRef.fieldPath=metadata.name", "terminationGracePeriodSeconds=190",
}

func TestHelm(t *testing.T) {
	c := startCluster(t, rig.Config{
		Values: helmValues, DriverArgs: []string{"--control=unix:///storage/$(POD_NAME).sock"},
		SidecarArgs: []string{"--provisioner-timeout=3m", "--drain-timeout=3m"},
	})
	c.run("status needs its two roles, and warns of one replica", statusOfOneReplica)
	c.run("the driver stops after ha-sidecar", driverStopsLast)
	c.run("an upgrade keeps the mounts and gives the monitor its own DaemonSet", upgrade)
	c.run("an uninstall keeps the mounts and leaves what the docs list", uninstall)
}

// A call is in flight when the leader's pod is deleted.
func driverStopsLast(c cluster) {
	leader := c.LeaderPod(c.ctx)
	driver, err := simctl.Dial(filepath.Join(c.StateDir(), leader.Name+".sock"))
	c.must(err)
	defer driver.Close()
	hang, err := driver.Inject(c.ctx, simctl.Fault{Method: "CreateVolume", Hang: true})
	c.must(err)
	_, err = c.NewClass(c.ctx, "drained", nil)
	c.must(err)
	_, err = c.NewClaim(c.ctx, "drained", "drained", nil)
	c.must(err)
	_, err = driver.AwaitHits(c.ctx, hang, 1)
	c.must(err)

	deleted := time.Now()
	c.must(c.Client.CoreV1().Pods(leader.Namespace).Delete(c.ctx, leader.Name, metav1.DeleteOptions{}))
	// The same kubelet starts the successor, so it has sent its signals by then.
	c.await("the next replica runs", func() bool {
		return slices.ContainsFunc(c.InstalledPods(), func(pod *v1.Pod) bool {
			return pod.GenerateName == leader.GenerateName && pod.UID != leader.UID && pod.Status.Phase == v1.PodRunning
		})
	})
	if err := driver.Release(c.ctx, hang); err != nil {
		c.t.Fatalf("the driver has stopped while ha-sidecar waits for its call: %v", err)
	}
	var last *v1.Pod
	c.await("the old replica is gone", func() bool {
		_, gone := c.Observer.First(deleted, func(change rig.Change) bool {
			last, _ = change.Old.(*v1.Pod)
			return change.Verb == "deleted" && last != nil && last.UID == leader.UID
		})
		return gone
	})
	sidecar, plugin := last.Status.ContainerStatuses[0].State.Terminated, last.Status.InitContainerStatuses[0].State.Terminated
	if sidecar == nil || plugin == nil || sidecar.ExitCode != 0 || plugin.ExitCode != 0 || plugin.FinishedAt.Before(&sidecar.FinishedAt) {
		c.t.Errorf("ha-sidecar ended with %v and the driver with %v, want code 0 in this order", sidecar, plugin)
	}
	_, err = c.AwaitBound(c.ctx, rig.Namespace, "drained")
	c.must(err)
	if events := c.Events("drained", "ProvisioningFailed"); len(events) > 0 {
		c.t.Errorf("the call was broken off: %s", events[0].Message)
	}
}

func upgrade(c cluster) {
	all := c.startWorkloads("upgrade", ext4, rawBlock)
	before := c.InstalledPods()
	c.must(c.Install(c.ctx, values(slices.Concat(helmValues, []string{
		"nodeMonitor.createDaemonSet=true", "nodeMonitor.serviceAccountName=", "podAnnotations.upgraded=yes",
	})...)))
	c.await("every pod of the chart is replaced", func() bool {
		return len(c.InstalledPods()) == len(before)+len(c.Machines) &&
			!slices.ContainsFunc(before, func(pod *v1.Pod) bool { return c.Pod(pod.Namespace, pod.Name) != nil })
	})
	c.must(c.AwaitInstalled(c.ctx))
	for _, w := range all {
		w.wantUndisturbed()
	}
	// The new monitor must find the volumes that were mounted before it started.
	for _, w := range all {
		w.failPath()
	}
	for _, w := range all {
		w.awaitEvent(w.name, health.EventAbnormal, "inaccessible from node "+home)
		w.awaitMoved(w.pod)
	}
}

// wantUndisturbed checks that the first pod still writes, and never had an error.
func (w *workload) wantUndisturbed() {
	w.t.Helper()
	w.awaitWrite()
	w.wantUntouched()
	if strings.Contains(w.log(), "dd: ") || len(w.Events(w.name, health.EventAbnormal)) > 0 {
		w.t.Errorf("the volume of %s has failed or was reported:\n%s", w.name, w.log())
	}
}

func uninstall(c cluster) {
	all := c.startWorkloads("uninstall", ext4, rawBlock)
	_, err := c.Helm(c.ctx, "uninstall", rig.InstalledRelease)
	c.must(err)
	c.await("the chart's pods are gone", func() bool { return len(c.InstalledPods()) == 0 })
	for _, w := range all {
		w.wantUndisturbed()
	}

	c.MustFind(c.ctx, c.t, []string{"NoLeader", "NotSurveyed"}).Want(c.t, 3, "if it was uninstalled, run kubectl delete lease -n "+rig.SidecarNamespace)

	// These are the commands of docs/sidecar/operations.md#clean-up.
	name := strings.ReplaceAll(rig.Driver, ".", "-")
	c.kubectl("-n", rig.SidecarNamespace, "delete", "lease", "ha-sidecar-"+name, name, "external-attacher-leader-"+name, "external-health-monitor-leader-"+name)
	c.kubectl("-n", rig.SidecarNamespace, "delete", "configmap", "-l", "ha-sidecar.io/journal=ha-sidecar-journal-"+name)
	c.kubectl("annotate", "csinodes", "--all", "nodereport.ha-sidecar.io/"+rig.Driver+"-")
	// The results of fence test stay for the next installation.
	left := strings.Fields(c.kubectl("-n", rig.SidecarNamespace, "get", "-o=name", "all,leases,configmaps,secrets,serviceaccounts,poddisruptionbudgets"))
	if want := []string{"configmap/ha-sidecar-fence-proofs", "configmap/kube-root-ca.crt", "serviceaccount/default"}; !slices.Equal(left, want) {
		c.t.Errorf("the namespace has %v, want %v", left, want)
	}
	const elsewhere = "roles,rolebindings,clusterroles,clusterrolebindings,csidrivers,csinodes,validatingadmissionpolicies,validatingadmissionpolicybindings"
	for line := range strings.Lines(c.kubectl("get", "--all-namespaces", "-o=yaml", elsewhere)) {
		if strings.Contains(line, "ha-sidecar") {
			c.t.Errorf("left in the cluster: %s", line)
		}
	}

	c.status().Want(c.t, 1, "no ha-sidecar has started in this cluster")

	// A new installation takes the volumes over: the end of the scenario unmounts and detaches them.
	// With a replica on each node, status has nothing to object to.
	anywhere := slices.DeleteFunc(values(helmValues...), func(value string) bool { return strings.HasPrefix(value, "nodeSelector.") })
	c.must(c.Install(c.ctx, append(anywhere, "replicas=2")))
	c.MustFind(c.ctx, c.t, nil).Want(c.t, 0, "If the volume were lost: 2 of 2", "If the machine hung: 2 of 2")
}
