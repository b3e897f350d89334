//go:build integration && real

package real

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/postgres"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// misspeltDevice is a second device of a node that never fails. fence_ipmilan prints a line that it does not know.
var misspeltDevice = rig.Device{Node: "node-3", Agent: "fence_ipmilan", Parameters: map[string]string{"pasword": rig.IPMIPassword}}

// Both drivers are installed as their vendors ship them, and neither has a fence. The workloads run before
// ha-sidecar is installed, and the same two go through all faults.
func TestOneInstallProtectsTheVolumesOfAnyDriver(t *testing.T) {
	c := startCluster(t, rig.Config{ClusterMode: true, TwoDrivers: true, Untested: true, Images: []string{postgres.Image}})
	// The load runs through all five steps.
	db, err := postgres.Start(rig.Context(t, 5*timeout), c.Rig, "db", home)
	c.must(err)
	defer db.Stop()
	files := c.startWorkloads("files", usage{name: "export", export: true, driver: rig.SecondDriver})[0]

	c = newCluster(t, c.Rig)
	c.must(c.InstallCluster(c.ctx, append(c.IPMIDevices(), misspeltDevice)))
	c.awaitEvent("node-3", "PowerDeviceUnreachable", "pasword=")
	c.wantStatusOfTheVendorsCluster()
	c.must(c.ProveDevices(c.ctx, c.IPMIDevices()...))
	c.must(c.AwaitReadOn(c.ctx, home))

	for _, fault := range []postgres.Fault{postgres.LostPath, postgres.Freeze, postgres.Partition} {
		if !t.Run(string(fault), func(t *testing.T) {
			files.cluster = newCluster(t, c.Rig)
			// A pod's logs go with the pod.
			files.wantNoPassword()
			survive(db, files, fault)
			comeHome(db, files)
		}) {
			return
		}
	}
	c = newCluster(t, c.Rig)
	c.verify(db)
	c.status("pod/"+db.Pod().Name).Want(t, 3, "Last move", "off "+home+" to node-", "(dead node, power fence)")
	c.wantNoPassword()
	for _, m := range c.Machines {
		if m.Name != home && !m.LastOff().IsZero() {
			t.Errorf("%s was switched off", m.Name)
		}
	}
}

// survive fails home, and waits until both workloads write elsewhere and home is back.
func survive(db *postgres.Database, files *workload, fault postgres.Fault) {
	c, writer := files.cluster, files.pod
	boot := c.Machine(home).BootID()
	if fault == postgres.LostPath {
		c.must(c.Second.FailPath(c.ctx, files.handle(), home))
	}
	if fault == postgres.Partition {
		// The old leader keeps running too, until its successor switches it off.
		c.must(c.MoveLeader(c.ctx, home))
	}
	f, err := db.Fail(c.ctx, fault)
	c.must(err)
	if files.awaitNextPod(); f.Old.Spec.NodeName != home || files.pod.Spec.NodeName == home {
		c.t.Fatalf("the database left %s and the writer went to %s, want both to leave %s", f.Old.Spec.NodeName, files.pod.Spec.NodeName, home)
	}
	files.awaitTakeOver(writer)

	if fault == postgres.LostPath {
		c.t.Logf("first commit %.1f s", f.First.Acknowledged.Sub(f.Began).Seconds())
		c.must(db.Repair(c.ctx, f))
		c.must(c.Second.HealPath(c.ctx, files.handle(), home))
	} else {
		timeline, err := db.PowerFenced(f)
		c.must(err)
		c.t.Logf("%v; the last commit on %s was sent after %.1f s", timeline, home, f.Last.Sent.Sub(f.Began).Seconds())
		// No attachment keeps the next writer from mounting the volume.
		created, _ := c.Observer.First(f.Began, func(change rig.Change) bool {
			pod, ok := change.New.(*v1.Pod)
			return ok && pod.UID == files.pod.UID
		})
		if created.Before(c.Machine(home).LastOff()) {
			c.t.Errorf("the next writer was created before %s was off", home)
		}
	}
	c.must(db.AwaitReturn(c.ctx, f))
	if rebooted := c.Machine(home).BootID() != boot; rebooted != (fault != postgres.LostPath) {
		c.t.Errorf("%s was rebooted: %v", home, rebooted)
	}
}

// comeHome shows that home can run both workloads again.
func comeHome(db *postgres.Database, files *workload) {
	c, writer, old := files.cluster, files.pod, db.Pod()
	files.deletePod()
	c.must(c.Client.CoreV1().Pods(old.Namespace).Delete(c.ctx, old.Name, metav1.DeleteOptions{}))
	files.awaitPodOn(home)
	files.awaitTakeOver(writer)
	pod, _, err := db.AwaitSuccessor(c.ctx, old)
	c.must(err)
	if pod.Spec.NodeName != home {
		c.t.Fatalf("the database is on %s, want %s", pod.Spec.NodeName, home)
	}
}

// wantNoPassword searches all logs, the leader's metrics, status, and each version of every event, pod and Node.
func (c cluster) wantNoPassword() {
	c.t.Helper()
	leader, err := c.AwaitLeaderPod(c.ctx)
	c.must(err)
	texts := map[string]string{"the metrics": c.shell(leader.Spec.NodeName, "wget -qO- http://"+c.Endpoint(leader)+"/metrics"), "status": c.status("-o", "json").Text}
	for i, change := range c.Observer.Changes() {
		texts[fmt.Sprintf("change %d, of a %T", i, change.New)] = fmt.Sprint(change.New)
	}
	var logs []string
	for _, pattern := range []string{"../logs/*.log", "logs/*.log", "nodes/*/var/log/*.log", "nodes/*/var/log/pods/*/*/*"} {
		paths, _ := filepath.Glob(filepath.Join(c.Cluster.Dir(), pattern)) // the patterns are valid
		for _, path := range paths {
			logs, texts[path] = append(logs, path), readFile(path)
		}
	}
	if !slices.ContainsFunc(logs, func(path string) bool { return strings.Contains(path, string(leader.UID)) && texts[path] != "" }) {
		c.t.Errorf("the leader's log is not among %v", logs)
	}
	for where, text := range texts {
		if strings.Contains(text, rig.IPMIPassword) {
			c.t.Errorf("the password is in %s", where)
		}
	}
}
