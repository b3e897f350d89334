package statuscmd

import (
	"slices"
	"strings"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/leftovers"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/release"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// AskAgain is the command of a step that consists of waiting, or that the user does by hand.
const AskAgain = "kubectl ha-sidecar status -A"

// setup is one installation, with the stateful pods of all namespaces.
type setup struct {
	status.Instance
	// pods has what all installations would do together, and ownPods what this one would do.
	pods, ownPods []status.Pod
}

// steps are in the order in which a user takes them. Each returns zero if it is done, or does not apply. The first
// failover waits for nothing that comes after enforce.
var steps = []func(setup) status.Next{
	setup.awaitLeader,
	setup.admitMonitor,
	setup.setKubeletDir,
	setup.declareFence,
	setup.declareFenceOfSidecar,
	setup.testFirstFence,
	setup.enforce,
	setup.testOtherVolumes,
	setup.addPowerFence,
	setup.testPowerDevices,
	setup.startNodes,
	setup.overrideBudgets,
	setup.prepareAttacher,
}

// NextStep returns what brings a cluster closer to protecting all pods, or zero.
func NextStep(reports []status.Report) status.Next {
	for _, r := range reports {
		if next := CleanUpStep(r.Instance); next.Command != "" {
			return next
		}
	}

	s := join(reports, subject{})
	for _, step := range steps {
		for _, r := range reports {
			if next := step(setup{r.Instance, s.Pods, r.Pods}); next.Command != "" && !r.Instance.LeftToCluster {
				return next
			}
		}
	}

	if exitCode(s, subject{}) != 0 {
		return status.Next{Why: describeRest(s), Command: AskAgain}
	}
	return proposeDrill(s)
}

// set returns a step that changes values of the chart, each given as KEY=VALUE.
func (s setup) set(why string, values ...string) status.Next {
	return SetValues(s.Instance, why, values...)
}

func (s setup) isCluster() bool { return s.Name == volume.ClusterName }

// HasPowerFence reports whether an installation has a power file.
func HasPowerFence(in status.Instance) bool {
	return slices.Contains(strings.Split(in.Fence, ", "), "power")
}

func (s setup) hasProblem(codes ...string) bool {
	return slices.ContainsFunc(s.Problems, func(p status.Problem) bool { return slices.Contains(codes, p.Code) })
}

// staying returns the names of the pods that would stay on a hung node even in enforce, for one of the reasons. Without
// reasons, any counts.
func (s setup) staying(reasons ...move.Reason) (names []string) {
	for _, pod := range s.pods {
		o := pod.DeadNode
		o.Observed = false
		if !o.Protected() && !isLeftOut(pod) && (len(reasons) == 0 || slices.Contains(reasons, move.Reason(o.Reason))) {
			names = append(names, pod.Namespace+"/"+pod.Name)
		}
	}
	return names
}

func (s setup) awaitLeader() status.Next {
	switch {
	case s.Release.RollingOut:
		return status.Next{Why: "ha-sidecar's pods are being replaced. Ask again in half a minute; if this lasts, look at kubectl get pods -n " + s.Namespace + ".", Command: AskAgain}
	case s.Acting && s.Mode != "off" && s.SurveyedAt.IsZero():
		return status.Next{Why: "The leader is still reading the cluster. Ask again in a few seconds.", Command: AskAgain}
	case !s.Acting:
		why := "No leader acts for " + s.Name
		if len(s.Problems) > 0 {
			why += ": " + s.Problems[0].Message + "; " + strings.TrimSuffix(s.Problems[0].Remedy, ".")
		}
		return status.Next{Why: why + ". Then ask again.", Command: AskAgain}
	}
	return status.Next{}
}

func (s setup) admitMonitor() status.Next {
	if s.Release.RefusedMonitor == "" {
		return status.Next{}
	}

	// The DaemonSet's own next attempt can be a quarter of an hour away.
	namespace := release.ShellWord(s.Namespace)
	why := "Pod Security refuses the node monitor, which needs privileges to check the volumes. This admits privileged pods to namespace " + s.Namespace + "."
	if s.Release.Source != "" {
		why += " If Git has that Namespace, first give it the label there."
	}
	return status.Next{
		Why: why,
		Command: "kubectl label --overwrite namespace " + namespace + " " + podSecurityLabel + "=privileged" + asOurs + " && " +
			"kubectl rollout restart " + release.ShellWord("daemonset/"+s.Release.RefusedMonitor) + " -n " + namespace,
	}
}

func (s setup) setKubeletDir() status.Next {
	if s.Release.KubeletDir == "" {
		return status.Next{}
	}
	return s.set("The node monitor looks for volumes in another directory than your CSI drivers use.", "nodeMonitor.kubeletDir="+s.Release.KubeletDir)
}

// lackOfFence has the reasons for which a pod stays, and might move with a storage fence.
var lackOfFence = []move.Reason{
	move.NoFence, move.FenceNotTrusted, move.FenceUnproven, move.NoPowerFence, move.PowerUnproven, move.NeighbourOptedOut,
	move.Reason(status.Unknown),
}

// wantedClasses returns the classes that need their fences: those that declare one, and those that a pod without a
// fence may use.
func (s setup) wantedClasses() []status.Class {
	somePodsStay := len(s.staying(lackOfFence...)) > 0
	needsAny := s.needsAnyFence()

	return slices.DeleteFunc(slices.Clone(s.Classes), func(c status.Class) bool {
		isWanted := c.Declared || needsAny || c.InUse && somePodsStay
		return !isWanted || c.Test == status.Failed
	})
}

// needsAnyFence reports whether a cluster without stateful pods still lacks a fence, which its first pod will need.
func (s setup) needsAnyFence() bool {
	return len(s.pods) == 0 && !HasPowerFence(s.Instance) && !slices.ContainsFunc(s.Classes, isFenced)
}

func isFenced(c status.Class) bool {
	return c.Declared && (c.Test == status.Passed || c.Test == status.PartlyPassed)
}

// declareFence needs no further test for a pass that is stored, as after the class was created again.
func (s setup) declareFence() status.Next {
	for _, c := range s.wantedClasses() {
		if !c.Declared && c.Test != status.Untested {
			return Declare(c)
		}
	}
	return status.Next{}
}

// asOurs keeps Flux from removing what a kubectl command writes.
const asOurs = " --field-manager=" + leftovers.FieldManager

// warnOfUnlisted leaves a decision to the user that no test can make.
func warnOfUnlisted(driver string) string {
	return " ha-sidecar does not know driver " + driver + ", and the test has a healthy node. " +
		"Declare the fence only if the driver also cuts off a node that it cannot reach, or two nodes may write one volume: see docs/setup/fence-test.md#on-a-partitioned-node."
}

// Declare returns the step for a class that has passed its test, and declares no fence.
func Declare(c status.Class) status.Next {
	why := "The " + c.Fence + " fence of StorageClass " + c.Name + " has passed its test, but is not declared."
	if c.Listed {
		why += " If you have decided against it, annotate the class " + classfence.Annotation + "=none instead."
	} else {
		why += warnOfUnlisted(c.Driver)
	}

	return status.Next{
		Why:     why + " If Git has the class, add the annotation there too.",
		Command: "kubectl annotate --overwrite storageclass " + release.ShellWord(c.Name) + " " + release.ShellWord(classfence.Annotation+"="+c.Fence) + asOurs,
	}
}

// declareFenceOfSidecar comes before the test, because only a sidecar with a fence reports which classes need one. The
// network fence needs further settings, which the remedy of its pods leads to.
func (s setup) declareFenceOfSidecar() status.Next {
	known := catalog.DriverNamed(s.Name)
	lacksFence := slices.ContainsFunc(s.ownPods, func(p status.Pod) bool { return move.Reason(p.DeadNode.Reason) == move.NoFence })
	if s.isCluster() || s.Fence != string(classfence.None) || known.Fence != catalog.Detach || !lacksFence || !s.canEnforce() {
		return status.Next{}
	}

	why := "No pod moves off a dead node without a fence. This declares the fence detach, which is not used before it has passed its test."
	if known.Title == "" {
		why += warnOfUnlisted(s.Name)
	}
	return s.set(why, "failover.fence=detach")
}

// canEnforce is false for a sidecar that leaves attaching to csi-attacher. Its problem NotEnforcing has the remedy.
func (s setup) canEnforce() bool {
	return s.isCluster() || slices.Contains(s.Controllers, "attacher")
}

const (
	fenceTest = "kubectl ha-sidecar fence test"
	drillRun  = "kubectl ha-sidecar drill --run"
	initPower = "kubectl ha-sidecar init --agent=outlet -o power --dir=ha"
)

func describeTest(c status.Class) string {
	if classfence.Kind(c.Fence).BlocksAddresses() {
		return " The test drains one node for a few minutes, and asks first."
	}
	return " The test restarts no pod, and asks first."
}

func (s setup) testFirstFence() status.Next {
	untested := slices.DeleteFunc(s.wantedClasses(), isFenced)
	if len(untested) == 0 {
		return status.Next{}
	}

	c := untested[max(slices.IndexFunc(untested, status.Class.NeedsTest), 0)]
	next := status.Next{
		Why:     "No pod moves off a dead node without a fence, and the " + c.Fence + " fence of StorageClass " + c.Name + " has to pass its test." + describeTest(c),
		Command: fenceTest,
	}

	if !c.NeedsTest() {
		next.Command += " " + release.ShellWord(c.Name)
	}
	if classfence.Kind(c.Fence).BlocksAddresses() {
		next.Why += " It needs kubernetes-csi-addons: see docs/setup/ceph.md."
	} else if catalog.DriverNamed(c.Driver).MayMapLUNs() {
		next.Why += " With iSCSI or Fibre Channel, first set recheck_wwid yes in each node's multipath.conf."
	}
	if s.isCluster() {
		next.Why += " To leave a class out, annotate it " + classfence.Annotation + "=none."
	}
	return next
}

func (s setup) enforce() status.Next {
	if s.Mode != "observe" || !s.canEnforce() {
		return status.Next{}
	}
	return s.set("ha-sidecar only observes. With enforce it moves each stateful pod that has not opted out, and such a pod loses its emptyDir.", "failover.mode=enforce")
}

func (s setup) testOtherVolumes() status.Next {
	for _, c := range s.Classes {
		if c.NeedsTest() && isFenced(c) && len(s.staying(move.FenceNotTrusted, move.FenceUnproven)) > 0 {
			why := "StorageClass " + c.Name + " has volumes of an access mode or a backend for which its fence is untested." + describeTest(c)
			if s.isCluster() && !HasPowerFence(s.Instance) {
				why += " If it has said NOT TESTED, only the power fence can protect them: run " + initPower + " instead."
			}
			return status.Next{Why: why, Command: fenceTest}
		}
	}
	return status.Next{}
}

func (s setup) addPowerFence() status.Next {
	pods := s.staying(move.NoFence, move.AttachNotRequired, move.FenceNotTrusted)
	if !s.isCluster() || HasPowerFence(s.Instance) || len(pods) == 0 && !s.needsAnyFence() {
		return status.Next{}
	}

	volumes := "its volumes"
	if len(pods) > 0 {
		volumes = "the volumes of " + text.Names(pods)
	}
	return status.Next{
		Why: "The storage cannot cut a node off from " + volumes + ", so ha-sidecar has to switch a failed machine off. " +
			"This writes a file that lists the power devices. For servers it proposes switched outlets, which also answer after a pulled cord; " +
			"for a BMC or a hypervisor, put redfish, proxmox or vsphere in place of outlet.",
		Command: initPower,
	}
}

func (s setup) testPowerDevices() status.Next {
	// No machine is rebooted with a file that is known to be wrong.
	isBroken := s.hasProblem(status.PowerConfigInvalid, status.PowerDeviceUnreachable, status.PowerWrongMachine, status.PowerTestFailed, status.PowerTestUnfinished)
	if len(s.NeedRebootTest) == 0 || isBroken {
		return status.Next{}
	}

	return status.Next{
		Why:     "Only a reboot can show that the power devices of " + text.Names(s.NeedRebootTest) + " switch the right machines. This drains and reboots one node after another, and asks first.",
		Command: "kubectl ha-sidecar power test",
	}
}

// startNodes comes before the steps for what only seems to be set up wrongly while a node is down, such as an attacher
// with one ready replica.
func (s setup) startNodes() status.Next {
	down := listDownNodes(status.Status{Instances: []status.Instance{s.Instance}})
	areAllProtected := len(s.pods) > 0 && !slices.ContainsFunc(s.pods, isAtRisk)
	if len(down) == 0 || len(s.Outages) > 0 || areAllProtected {
		return status.Next{}
	}
	return status.Next{Why: describeDownNodes(down, s.pods), Command: AskAgain}
}

func (s setup) overrideBudgets() status.Next {
	i := slices.IndexFunc(s.ownPods, func(p status.Pod) bool {
		return move.Reason(p.LostPath.Reason) == move.DisruptionBudget && !p.LostPath.Protected()
	})
	if i < 0 {
		return status.Next{}
	}

	return s.set("A disruption budget would keep pod "+s.ownPods[i].Namespace+"/"+s.ownPods[i].Name+" on a node that has lost its volume. Relax that budget, and keep only one if there are several; "+
		"or let ha-sidecar stop any pod that has lost its volume, whatever its budget says.", "failover.overridePDB=true")
}

func (s setup) prepareAttacher() status.Next {
	for _, a := range s.Attachers {
		detaches := slices.ContainsFunc(s.Classes, func(c status.Class) bool {
			return c.Driver == a.Driver && c.Declared && !classfence.Kind(c.Fence).BlocksAddresses()
		})
		sharesNode := slices.ContainsFunc(s.pods, func(p status.Pod) bool { return slices.Contains(a.Nodes, p.Node) && !isLeftOut(p) })
		if !detaches || !sharesNode || HasPowerFence(s.Instance) && !a.NeedsReplica {
			continue
		}

		return status.Next{
			Why:     "Pods wait, or stay, if the node of the csi-attacher of driver " + a.Driver + " fails. " + catalog.DriverNamed(a.Driver).AttacherAdvice(a) + " Then ask again.",
			Command: AskAgain,
		}
	}
	return status.Next{}
}

// describeRest names the first cause that no command mends.
func describeRest(s status.Status) string {
	for _, p := range problemsOf(s.Instances) {
		if !p.Warning {
			return "To mend the problem " + p.Code + ": " + p.Remedy + ". Then ask again."
		}
	}

	if groups := groupBlocked(s.Pods); len(groups) > 0 && groups[0].example.Remedy != "" {
		return "To protect pod " + groups[0].pods[0] + " (" + groups[0].reason + "): " + groups[0].example.Remedy + ". Then ask again."
	}
	if len(s.Down) > 0 {
		return "Pod " + s.Down[0].Namespace + "/" + s.Down[0].Name + " is down. Follow its remedy, or wait for its move. Then ask again."
	}
	return "Not all pods are protected. Follow the remedies of the status of all namespaces."
}

// ListFencedClasses returns the classes that declare a storage fence. Those whose fence has passed its test come first.
func ListFencedClasses(s status.Status) []string {
	var proven, others []string
	for _, in := range s.Instances {
		for _, c := range in.Classes {
			if isFenced(c) {
				proven = append(proven, c.Name)
			} else if c.Declared {
				others = append(others, c.Name)
			}
		}
	}
	return append(proven, others...)
}

// proposeDrill lets a cluster without stateful pods prove its failover.
func proposeDrill(s status.Status) status.Next {
	classes := ListFencedClasses(s)
	if len(classes) == 0 || len(s.Pods) > 0 {
		return status.Next{}
	}

	return status.Next{
		Why:     "To prove a failover, this starts a small stateful pod, and names a machine for you to cut.",
		Command: drillRun + " " + release.ShellWord(classes[0]),
	}
}
