//go:build integration && real

package real

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/manual"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

const (
	drillClass = "fast"
	// drillPrefix begins the names of a drill's claim, StatefulSet and pod.
	drillPrefix = "ha-sidecar-drill-"
)

// drillRun is one run of drill --run.
type drillRun struct {
	rig.Screen
	began time.Time
	// machine is the one that it has named.
	machine *rig.Machine
}

// The three machines also run the control plane, and all timers have their defaults.
func TestDrillProvesADiskInFourCommands(t *testing.T) {
	user := startThreeMachines(t, rig.Config{DriverName: listedDriver, WithoutIPMI: true})
	user.createDiskClass(nil)

	user.install()
	user.wantPasted("helm install", "fence test", "failover.mode=enforce")

	user.step("the fourth command passes after a pulled cord", passAfterPulledCord)
	user.step("nobody cuts the machine", cutNothing)
	user.step("Ctrl-C cleans up", interruptDrill)
	user.step("the machine has the user's API server", cutOwnAPIServer)
}

// The driver acknowledges each detach, and takes no access away.
func TestDrillFailsWithAFenceThatDoesNothing(t *testing.T) {
	t.Parallel()
	// startCluster would object to the second writer.
	cfg := config(rig.Config{ClusterMode: true, WithoutIPMI: true, AcceptUntested: true, Dir: rig.TempDir(t)})
	user := newCluster(t, rig.StartTest(rig.Context(t, timeout), t, cfg)).newUser()
	user.createDiskClass(rig.DeclareDetach)
	user.must(user.InstallCluster(user.ctx, nil))

	run := user.drill(manual.RunDrill, (*rig.Machine).Partition)

	run.Want(t, 3, "FAILED: two nodes wrote at once", "so the fence does not stop a writer", "Switch machine "+run.machine.Name+" off now")
	if next := manual.NextOf(run.Screen); next != "kubectl ha-sidecar fence test "+drillClass {
		t.Errorf("the next step is %q, want the test of the fence", next)
	}
	user.wantNothingLeft()
}

// The driver has no attachments, so only the power fence can stop the old pod.
func TestDrillProvesAShareWithThePowerFence(t *testing.T) {
	user := startCluster(t, rig.Config{ClusterMode: true, TwoDrivers: true}).newUser()
	_, err := user.NewClass(user.ctx, "share", func(class *storagev1.StorageClass) {
		class.Provisioner = rig.SecondDriver
		class.Parameters = map[string]string{state.StorageParameter: state.StorageDirectory}
	})
	user.must(err)
	user.must(user.InstallCluster(user.ctx, user.IPMIDevices()))
	user.must(user.AwaitReadOn(user.ctx, "node-1", "node-2", "node-3"))

	exported := make(chan error, 1)
	go func() { exported <- user.exportScratchVolume() }()
	run := user.drill(manual.RunDrill, (*rig.Machine).Partition)

	run.Want(t, 0, "ha-sidecar will switch the machine off", "PASSED: the pod moved from "+run.machine.Name)
	if t.Failed() {
		return
	}
	user.must(<-exported)
	if run.machine.LastOff().IsZero() {
		t.Errorf("%s was not switched off", run.machine.Name)
	}
	user.wantNothingLeft()
	user.wantRecordedOnce(run, status.PowerFence)

	user.must(run.machine.SwitchOn(user.ctx))
	user.awaitAllAsBefore(run.machine)
}

// The only replica of the sidecar runs on spare, so the drill must name home.
func TestDrillProvesADiskWithTheSidecar(t *testing.T) {
	user := startCluster(t, rig.Config{}).newUser()
	user.createDiskClass(nil)

	run := user.drill(manual.RunDrill+" "+drillClass, (*rig.Machine).Partition)

	run.Want(t, 0, "PASSED: the pod moved from "+home+" to "+spare)
	user.wantNothingLeft()
	user.wantRecordedOnce(run, status.Fence)

	user.must(run.machine.Reconnect(user.ctx))
	user.awaitAllAsBefore(run.machine)
}

func passAfterPulledCord(n *newcomer) {
	line := manual.NextOf(n.Run(n.ctx, manual.Status))
	if line != manual.RunDrill+" "+drillClass {
		n.t.Fatalf("status proposes %q, want the drill", line)
	}

	run := n.drill(line, (*rig.Machine).PowerOff)

	run.Want(n.t, 0, "PASSED: the pod moved from "+run.machine.Name)
	n.wantNothingLeft()
	n.wantRecordedOnce(run, status.Fence)

	n.must(run.machine.Boot(n.ctx))
	n.awaitAllAsBefore(run.machine)
}

func cutNothing(n *newcomer) {
	run := n.drill(manual.RunDrill+" --timeout=45s", func(*rig.Machine, context.Context) error { return nil })

	run.Want(n.t, 4, "INCONCLUSIVE: nobody has cut machine "+run.machine.Name+" within 45s")
	n.wantNothingLeft()
}

func interruptDrill(n *newcomer) {
	screen, err := n.Drill(n.ctx, manual.RunDrill, func(_ string, keys io.Writer) error {
		_, err := io.WriteString(keys, manual.CtrlC)
		return err
	})
	n.must(err)

	screen.Want(n.t, 1, "Now cut machine", "Interrupted", "Cleaning up")
	n.wantNothingLeft()
}

// The rig's kubeconfig names a relay that chooses a working API server, as a load balancer does. This user has none.
func cutOwnAPIServer(n *newcomer) {
	node := n.findNodeWithoutAttacher()
	line := fmt.Sprintf("KUBECONFIG=%s nsenter --net=%s %s --node=%s -o json >verdict.json",
		n.writeKubeconfigOf(node), filepath.Join(n.Cluster.Dir(), "network"), manual.RunDrill, node)

	run := n.drill(line, (*rig.Machine).Partition)

	run.Want(n.t, 0, "The API server does not answer", "PASSED: the pod moved from "+node)
	var result status.Drill
	// Unmarshal refuses anything before or after the object.
	n.must(json.Unmarshal([]byte(readFile(filepath.Join(n.Home, "verdict.json"))), &result))
	if result.Verdict != status.DrillPassed || result.From != node || result.Move.From != node || result.Synced == 0 || result.Found < result.Synced {
		n.t.Errorf("the result is %+v, want a pass for %s", result, node)
	}
	n.wantNothingLeft()
	n.wantRecordedOnce(run, status.Fence)

	n.must(run.machine.Reconnect(n.ctx))
	n.awaitAllAsBefore(run.machine)
}

// step runs a scenario as a subtest.
func (n *newcomer) step(name string, scenario func(*newcomer)) {
	n.t.Run(name, func(t *testing.T) { scenario(&newcomer{cluster: newCluster(t, n.Rig), Paster: n.Paster}) })
}

// createDiskClass creates drillClass. change may be nil.
func (c cluster) createDiskClass(change func(*storagev1.StorageClass)) {
	c.t.Helper()
	_, err := c.NewClass(c.ctx, drillClass, func(class *storagev1.StorageClass) {
		class.Parameters = map[string]string{state.StorageParameter: state.StorageBlock, "csi.storage.k8s.io/fstype": "ext4"}
		if change != nil {
			change(class)
		}
	})
	c.must(err)
}

// drill runs a command line, and cuts the machine that it names.
func (n *newcomer) drill(line string, cut func(*rig.Machine, context.Context) error) drillRun {
	n.t.Helper()
	run := drillRun{began: time.Now()}
	var namedAt time.Time
	var err error
	run.Screen, err = n.Drill(n.ctx, line, func(machine string, _ io.Writer) error {
		run.machine = n.Machine(machine)
		namedAt = time.Now()
		return cut(run.machine, n.ctx)
	})
	if err != nil || run.machine == nil {
		n.t.Fatalf("no machine was cut (%v):\n%s", err, run.Text)
	}

	n.t.Logf("the drill named %s after %.0f s, and ended %.0f s later", run.machine.Name, namedAt.Sub(run.began).Seconds(), time.Since(namedAt).Seconds())
	return run
}

// exportScratchVolume lets each node mount the first volume that appears, until its claim is deleted. A file server does
// both by itself, but the simulated driver deletes no volume that is exported.
func (c cluster) exportScratchVolume() error {
	var pv v1.PersistentVolume
	awaitPhase := func(phase v1.PersistentVolumePhase) error {
		return c.Await(c.ctx, "the scratch volume is "+string(phase), func() bool {
			volumes, err := c.Client.CoreV1().PersistentVolumes().List(c.ctx, metav1.ListOptions{})
			if err == nil && len(volumes.Items) > 0 {
				pv = volumes.Items[0]
			}
			return pv.Status.Phase == phase
		})
	}

	if err := awaitPhase(v1.VolumeBound); err != nil {
		return err
	}
	if err := c.ExportAt(c.ctx, rig.SecondDriver, pv.Spec.CSI.VolumeHandle); err != nil {
		return err
	}

	if err := awaitPhase(v1.VolumeReleased); err != nil {
		return err
	}
	return c.Unexport(c.ctx, rig.SecondDriver, pv.Spec.CSI.VolumeHandle)
}

func (c cluster) findNodeWithoutAttacher() string {
	c.t.Helper()
	attachers := c.ReadyPods(metav1.NamespaceSystem, map[string]string{"app": "driver-controller"})
	for _, m := range c.Machines {
		if !slices.ContainsFunc(attachers, func(pod *v1.Pod) bool { return pod.Spec.NodeName == m.Name }) {
			return m.Name
		}
	}
	c.t.Fatal("each node runs a csi-attacher")
	return ""
}

// writeKubeconfigOf returns the path of a kubeconfig that names only the API server of one node.
func (n *newcomer) writeKubeconfigOf(node string) string {
	n.t.Helper()
	kubeconfig, err := clientcmd.LoadFromFile(n.Cluster.Kubeconfig())
	n.must(err)
	for _, cluster := range kubeconfig.Clusters {
		cluster.Server = "https://" + net.JoinHostPort(n.Node(node).Status.Addresses[0].Address, "6443")
		cluster.TLSServerName = "kubernetes"
	}

	path := filepath.Join(n.Home, node+".kubeconfig")
	n.must(clientcmd.WriteToFile(*kubeconfig, path))
	return path
}

func (c cluster) wantNothingLeft() {
	c.t.Helper()
	// A PersistentVolume is listed with the name of its claim.
	for line := range strings.Lines(c.kubectl("get", "statefulsets,pods,persistentvolumeclaims,persistentvolumes", "--all-namespaces")) {
		if strings.Contains(line, drillPrefix) {
			c.t.Errorf("the drill has left %s", line)
		}
	}
}

// wantRecordedOnce checks that history has one outage of a drill's pod since the drill began, with the nodes of the verdict.
func (n *newcomer) wantRecordedOnce(run drillRun, way status.Way) {
	n.t.Helper()
	const command = "kubectl ha-sidecar history -A"
	var outages []status.PastOutage
	n.await("history has the end of the outage", func() bool {
		var history status.History
		if json.Unmarshal([]byte(n.Run(n.ctx, command+" -o json").Text), &history) != nil {
			return false
		}
		outages = slices.DeleteFunc(history.Outages, func(o status.PastOutage) bool {
			isEarlier := !o.Ended.IsZero() && o.Ended.Before(run.began)
			return isEarlier || !strings.HasPrefix(o.Pod, drillPrefix)
		})
		return len(outages) > 0 && !outages[0].Ended.IsZero()
	})

	outage := outages[0]
	if len(outages) != 1 || outage.From != run.machine.Name || outage.Failure != status.DeadNode || outage.Way != way {
		n.t.Errorf("history has %+v, want one move off the dead node %s by %s", outages, run.machine.Name, way)
	}
	if !strings.Contains(strings.Join(strings.Fields(run.Text), " "), " to "+outage.To+".") {
		n.t.Errorf("history has a move to %q, which the verdict does not name", outage.To)
	}
	n.Run(n.ctx, command).Want(n.t, 0, outage.Pod)
}

// awaitAllAsBefore waits until nothing recalls the failure of a machine whose volume was deleted while it was cut.
func (n *newcomer) awaitAllAsBefore(m *rig.Machine) {
	n.t.Helper()
	began := time.Now()
	n.must(n.AwaitBack(n.ctx, m.Name))

	_, err := n.AwaitStatus(n.ctx, "no hold, move or outage", func(s status.Status) bool {
		return len(s.Down) == 0 && !slices.ContainsFunc(s.Instances, func(in status.Instance) bool {
			isHeld := slices.ContainsFunc(in.Nodes, func(node status.Node) bool { return node.Hold != "" || node.Unmonitored != "" })
			hasError := slices.ContainsFunc(in.Problems, func(p status.Problem) bool { return !p.Warning })
			return !in.Acting || in.SurveyedAt.IsZero() || isHeld || hasError || len(in.Moves)+len(in.Breaker.Failing) > 0
		})
	}, "-A")
	n.must(err)

	n.t.Logf("all was as before %.0f s after %s had returned", time.Since(began).Seconds(), m.Name)
	n.status("-A").Want(n.t, 0)
	if attachments := n.kubectl("get", "volumeattachments", "-o=name"); attachments != "" {
		n.t.Errorf("left are %s", attachments)
	}
}
