package model

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// This file has the user on call, who knows only what status prints.

const (
	// readingTakes is the time between the answer of status and what the user does.
	readingTakes = 10 * time.Second
	// commandHelpsWithin is the time of a failover. After a repair, a retry or a trial may have to come first.
	commandHelpsWithin = rescuedWithin
	repairHelpsWithin  = firstTrialAfter + rescuedWithin
)

// followStatus attends to the first outage that pages, until all pods run and the pager is silent.
func (n *night) followStatus() {
	for range 2 * len(n.allWorkloads()) {
		if !n.watch(longOutagePagesWithin, func() bool { return n.allAreUp() || len(n.pager.current) > 0 }) {
			n.fail("the pager is silent while %v stay down: %s", n.judge.down(), describeOutages(n.listedOutages()...))
		}
		outages := n.listedOutages()
		if i := slices.IndexFunc(outages, func(o status.Outage) bool { return o.Pages }); i >= 0 {
			n.attendTo(referredTo(outages[i], outages))
		}
		// The other pods of the node have this long to follow.
		recovered := n.allAreUp()
		if n.watch(visibleWithin+scrapeEvery, func() bool { return false }); recovered && len(n.pager.current) == 0 {
			return
		}
	}
	n.fail("the page %v does not end, with %v down: %s", n.pager.current, n.judge.down(), describeOutages(n.listedOutages()...))
}

// referredTo returns the outage of the pod that a remedy says to bring back first, or else o itself.
func referredTo(o status.Outage, outages []status.Outage) status.Outage {
	for _, other := range outages {
		if strings.Contains(o.Remedy, "bring pod "+namespace+"/"+other.Name+" back") {
			return other
		}
	}
	return o
}

// attendTo follows the advice for one outage, which must end by it while nothing else goes down.
func (n *night) attendTo(o status.Outage) {
	workload, advice, downBefore := n.workloadNamed(o.Name), describeOutages(o), n.judge.down()
	if n.judge.outages[workload] == nil {
		n.fail("a pod pages that no failure keeps down: %s", advice)
	}

	readAt := time.Now()
	// The pod may be about to start because of the previous advice.
	if n.watch(readingTakes, func() bool { return !n.judge.isDown(workload) }) {
		return
	}

	// A remedy may refer to a pod whose move is on time. Status has no advice for that pod, so the user waits.
	if !o.Blocked {
		n.watch(rescuedWithin, func() bool { return !n.judge.isDown(workload) })
		return
	}

	n.logf("the user follows %s", advice)
	var hidden bool
	within := commandHelpsWithin
	n.do(func() {
		hidden = n.attacherFaultIsHidden() || n.deviceFaultIsHidden(o)
		if o.Command == "" {
			within = repairHelpsWithin
			n.repair(o)
			return
		}
		for command := range strings.SplitSeq(o.Command, " && ") {
			n.runCommand(command, advice)
		}
	})
	ended := n.watch(within, func() bool { n.wantNoHarm(downBefore, readAt, advice); return !n.judge.isDown(workload) })
	switch {
	case ended && o.Command == "":
		n.totals["endedByTheRepair"]++
	case ended:
		n.totals["endedByTheCommand"]++
	case o.Command == "" && strings.Contains(o.Remedy, "ask status again"):
		n.totals["repairsInTwoSteps"]++
	case hidden:
		n.totals["adviceThatMetAHiddenFault"]++
	default:
		n.fail("the advice does not end the outage within %v: %s; now status shows %s", within, advice, describeOutages(n.listedOutages()...))
	}
}

// workloadNamed returns the workload of a pod that status lists. That pod may no longer exist.
func (n *night) workloadNamed(pod string) string {
	if slices.ContainsFunc(n.allWorkloads(), func(template *v1.Pod) bool { return template.Name == pod }) {
		return pod
	}
	return pod[:strings.LastIndex(pod, "-")]
}

// attacherFaultIsHidden reports whether the attacher is broken, and has had no work by which that could show.
func (n *night) attacherFaultIsHidden() bool {
	for _, va := range n.attachments {
		overdue := va.DeletionTimestamp != nil && time.Since(va.DeletionTimestamp.Time) > visibleWithin
		if overdue || va.Status.DetachError != nil {
			return false
		}
	}
	return n.attacher.down || n.attacher.fails
}

// deviceFaultIsHidden reports whether the power device of a paused node is broken. The pause forbids the calls that
// would show it.
func (n *night) deviceFaultIsHidden(o status.Outage) bool {
	broken := n.devices[o.Node] != nil || !n.machine(o.Node).hasPower()
	return broken && !n.noPower && o.Reason == "Paused"
}

// wantNoHarm leaves out a pod that stops with its owner, and the workload that its user changes.
func (n *night) wantNoHarm(downBefore []string, readAt time.Time, advice string) {
	n.do(func() {
		if !n.hasControlPlane() {
			n.fail("the advice ends the quorum of etcd: %s", advice)
		}
		for _, name := range n.judge.down() {
			owner := n.templateOf(name).OwnerReferences[0]
			followsOwner := owner.Kind == "Pod" && slices.Contains(downBefore, owner.Name)
			justChanged := name == n.quirkyWorkload && n.changedAt.After(readAt.Add(-visibleWithin))
			sharesStaleMount := n.event == "a restart of the NAS" && n.usesShare(name) // They are moved together (ADR 9).
			// A fence that was requested earlier lands once the attacher works, whoever repairs it. The advice must say so.
			_, fenced, _ := strings.Cut(advice, "completes the fence of ")
			wasFencedBefore := strings.Contains(fenced, namespace+"/"+name)
			if !slices.Contains(downBefore, name) && !sharesStaleMount && !followsOwner && !justChanged && !wasFencedBefore {
				n.fail("the advice takes pod %s down: %s", name, advice)
			}
		}
	})
}

// confirmOffCommand is not among userCommands, because each user must first do something about the machine.
var confirmOffCommand = regexp.MustCompile(`^kubectl ha-sidecar confirm-off (n\d+)$`)

// userCommand is a kubectl command on one object.
type userCommand struct {
	name  string
	shape *regexp.Regexp
	// run gets the groups of shape, and reports whether the command has succeeded.
	run func(w *world, args []string) bool
}

// userCommands are the commands that a user can run at once.
var userCommands = []userCommand{
	{"cordon", regexp.MustCompile(`^kubectl cordon (n\d+)$`), func(w *world, args []string) bool {
		w.editNode(args[0], cordon)
		return w.nodes[args[0]] != nil
	}},
	{"uncordon", regexp.MustCompile(`^kubectl uncordon (n\d+)$`), func(w *world, args []string) bool {
		w.editNode(args[0], func(node *v1.Node) { node.Spec.Unschedulable = false })
		return w.nodes[args[0]] != nil
	}},
	{"resume", regexp.MustCompile(`^kubectl annotate node (n\d+) ha-sidecar\.io/paused-$`), func(w *world, args []string) bool {
		w.annotate(args[0], volume.AnnotationPaused, "")
		return w.nodes[args[0]] != nil
	}},
	{"deletePod", regexp.MustCompile(`^kubectl delete pod -n (\S+) (\S+)$`), func(w *world, args []string) bool {
		pod := w.pods[args[1]]
		exists := pod != nil && pod.Namespace == args[0]
		if exists {
			w.deleteGracefully(pod)
		}
		return exists
	}},
	{"stopPod", regexp.MustCompile(`^kubectl patch pod -n (\S+) (\S+) -p '{"spec":{"activeDeadlineSeconds":1}}'$`), func(w *world, args []string) bool {
		pod := w.pods[args[1]]
		exists := pod != nil && pod.Namespace == args[0]
		if exists {
			w.endByOthers(pod, func(pod *v1.Pod) { pod.Spec.ActiveDeadlineSeconds = new(int64(1)) })
		}
		return exists
	}},
	{"declareFence", regexp.MustCompile(`^kubectl annotate --overwrite storageclass (\S+) (ha-sidecar\.io/fence)=(\w+)(?: --field-manager=\S+)?$`), func(w *world, args []string) bool {
		return fakeapi.TryEdit(w.api, "", args[0], func(class *storagev1.StorageClass) {
			metav1.SetMetaDataAnnotation(&class.ObjectMeta, args[1], args[2])
		})
	}},
}

// parseCommand returns the one of userCommands that a line calls, and its arguments. It returns nil for any other line.
func parseCommand(line string) (*userCommand, []string) {
	for i := range userCommands {
		if m := userCommands[i].shape.FindStringSubmatch(line); m != nil {
			return &userCommands[i], m[1:]
		}
	}
	return nil, nil
}

func (n *night) runCommand(line, advice string) {
	if m := confirmOffCommand.FindStringSubmatch(line); m != nil && n.switchOffAndConfirm(m[1]) {
		return
	}
	if command, args := parseCommand(line); command == nil || !command.run(n.world, args) {
		n.fail("the command %q is unknown or fails: %s", line, advice)
	}
}

// switchOffAndConfirm makes sure that a machine is off by switching it off. Like confirm-off, it refuses a node that responds.
func (n *night) switchOffAndConfirm(name string) bool {
	node, m := n.nodes[name], n.machine(name)
	if node == nil || !nodestate.Reported(node).Unknown() {
		return false
	}
	_, paused := kube.Paused(node)
	spared := paused || node.Spec.Unschedulable
	if spared && m.on {
		n.fail("the advice switches off node %s, which is paused or cordoned", name)
	}
	if n.shutDown(m); !hasOutOfService(node) {
		taint, _ := nodestate.ConfirmationTaint(node.Status.NodeInfo.BootID)
		n.taintNode(m, taint)
	}
	return true
}

// userRepairs are what the user repairs if a remedy names it. Each gets the machines that the remedy is about.
var userRepairs = []struct {
	names  *regexp.Regexp
	repair func(*night, *machine)
}{
	{regexp.MustCompile(`attacher|driver's controller`), func(n *night, _ *machine) { n.attacher = attacher{} }},
	{regexp.MustCompile(`storage system|(path|connection) to the storage`), (*night).repairStorage},
	{regexp.MustCompile(`(^|[,;:] (or |and |then |drain and )?)reboot (it|(the |that )?node)`), func(n *night, m *machine) { n.reboot(m) }},
	{regexp.MustCompile(`remove annotation ha-sidecar\.io/paused`), func(n *night, m *machine) { n.annotate(m.name, volume.AnnotationPaused, "") }},
	{regexp.MustCompile(`power device`), func(n *night, m *machine) { delete(n.devices, m.name) }},
	{regexp.MustCompile(`\b(start|repair|reboot|check) (the|its|that) (machine|node|kubelet)|\b(start|repair|reboot) node|\bbring .*back`), (*night).repairMachine},
	{regexp.MustCompile(`\b(add|repair) a node|(other|these|failed) (control-plane )?nodes`), func(n *night, _ *machine) {
		for _, m := range n.machines {
			n.repairMachine(m)
			n.uncordon(m)
		}
	}},
	{regexp.MustCompile(`annotate the pod ha-sidecar\.io/allow-unsafe-volumes=true`), func(n *night, m *machine) {
		for _, pod := range n.podsOn(m.name) {
			n.editPod(pod.Name, func(pod *v1.Pod) {
				metav1.SetMetaDataAnnotation(&pod.ObjectMeta, "ha-sidecar.io/allow-unsafe-volumes", "true")
			})
		}
	}},
}

// deleteAttachments follows the last way out, for a machine that is off and whose Node is gone. It reports whether it could.
func (n *night) deleteAttachments(o status.Outage) bool {
	if n.machine(o.Node).on || !strings.Contains(o.Remedy, "make sure that the machine is off, and delete the VolumeAttachments that name the node") {
		return false
	}

	for _, name := range slices.Sorted(maps.Keys(n.attachments)) {
		if attachment := n.attachments[name]; attachment.Spec.NodeName == o.Node {
			fakeapi.Delete[storagev1.VolumeAttachment](n.api, "", attachment.Name)
		}
	}
	return true
}

var lastResort = regexp.MustCompile(`; if (it does|they do) not recover, [^;]*`)

// repair mends what the remedy names, on the nodes that it names or else on that of the outage.
func (n *night) repair(o status.Outage) {
	nodes, understood := nodeInText.FindAllString(o.Remedy, -1), false
	if len(nodes) == 0 {
		nodes = []string{o.Node}
	}
	always, ifOff, _ := strings.Cut(o.Remedy, "if its machine is off already, run ")
	if ifOff != "" && !n.machine(o.Node).on {
		n.runCommand(ifOff, describeOutages(o))
		return
	}
	if strings.Contains(always, "confirm-off") && n.carriesControlPlane(n.machine(o.Node)) {
		n.fail("the remedy offers to end the quorum of etcd: %s", describeOutages(o))
	}

	// Each repair of the model works, so the user never gets to what a remedy offers in case it does not.
	firstChoice := lastResort.ReplaceAllString(o.Remedy, "")
	for _, r := range userRepairs {
		if r.names.MatchString(firstChoice) {
			understood = true
			for _, name := range nodes {
				r.repair(n, n.machine(name))
			}
		}
	}
	if !understood && !n.deleteAttachments(o) {
		n.fail("there is no command, and the remedy names nothing to repair: %s", describeOutages(o))
	}
}

func (n *night) repairStorage(*machine) {
	n.attacher.fails = false
	n.storageOutage = nil
	for _, m := range n.machines {
		m.storageLost = false
		clear(m.broken)
	}
}

// repairMachine starts a machine that is off, and cures one that runs without a reboot.
func (n *night) repairMachine(m *machine) {
	m.ailments, m.leftToUser = ailments{}, false
	clear(m.broken)
	n.powerOn(m)
}
