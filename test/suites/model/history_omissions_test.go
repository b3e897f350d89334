package model

import (
	"fmt"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// This file has the users of TestCarelessUsers: what they run, and what they have left out.

// user is an installation, and the cluster that it is in.
type user struct {
	nodes    int
	platform platform
	// driver is "" for one that the catalog does not know.
	driver string
	lag    map[string]time.Duration

	// sidecarFence is "" without a sidecar. cluster runs ha-sidecar cluster, and detach declares that fence for it.
	sidecarFence    classfence.Kind
	cluster, detach bool
	// storageTest is the outcome of the storage fence's test, or "". A fence that does nothing has never passed.
	storageTest                         classfence.Outcome
	fenceDoesNothing, resultsUnreadable bool
	writesHang                          bool

	power powerEntries
	// plugs has the number of the machine that the entry of each node switches.
	plugs []int

	noMonitor, noKeepOff, mayNotPatchPods bool

	// busyNode fails most often. Each of the others is the node of one kind of workload, or "".
	busyNode                                            string
	fileUserOn, diskUserOn, sharedDiskOn, localDatabase string
}

// platform is what the machines run on.
type platform struct {
	name string
	// taints is true if a cloud controller sets the shutdown taint.
	taints, hibernates, stopErasesDisks bool
}

var (
	metal      = platform{name: "test"}
	openStack  = platform{name: "openstack", taints: true}
	proxmoxVMs = platform{name: "proxmox", taints: true, hibernates: true}
	ec2        = platform{name: "aws", taints: true, hibernates: true, stopErasesDisks: true}
)

// powerEntries is the kind of a power file, or "" for none.
type powerEntries string

const (
	untestedScript powerEntries = "untested script"
	testedScript   powerEntries = "tested script"
	// builtInAgent names the machine that it would switch.
	builtInAgent powerEntries = "built-in agent"
)

// drawNode spares the last node, on which a user may test the power fence.
func (u user) drawNode(h *history) string { return fmt.Sprint("n", h.random.IntN(u.nodes-1)) }

func (h *history) drawUser() user {
	u := user{
		nodes: 4 + h.random.IntN(4), platform: oneOf(h, metal, metal, openStack, proxmoxVMs, ec2, ec2), lag: h.drawLags(),
		driver: oneOf(h, "", "", "", "", longhorn), noMonitor: h.oneIn(3), writesHang: !h.oneIn(3),
	}

	// The chart grants the right to patch pods only under a policy, and a user may also have switched off one of them.
	noPolicies := h.oneIn(5)
	u.noKeepOff = noPolicies || h.oneIn(10)
	u.mayNotPatchPods = noPolicies || h.oneIn(10)

	u.drawFences(h)
	u.drawWorkloads(h)
	return u
}

func (u *user) drawFences(h *history) {
	sidecarFence := oneOf(h, classfence.Detach, classfence.Network)
	way := h.random.IntN(10)
	if u.driver == longhorn { // It has no network fence, and most of its users have only a power fence.
		sidecarFence = classfence.Detach
		way = oneOf(h, way, 9)
	}

	switch way {
	case 0, 1, 2:
		u.sidecarFence = sidecarFence
		u.cluster = h.oneIn(3)
	case 3:
		u.sidecarFence = oneOf(h, sidecarFence, sidecarFence, classfence.None)
		u.drawPower(h)
	case 4, 5:
		u.cluster = true
		u.detach = true
	case 6:
		u.detach = true
		u.drawPower(h)
	default:
		u.drawPower(h)
	}

	if u.detach || u.sidecarFence == sidecarFence {
		u.fenceDoesNothing = h.oneIn(4)
		u.storageTest = oneOf(h, classfence.Passed, classfence.Passed, classfence.Passed, classfence.Passed, classfence.Passed, "")
		u.resultsUnreadable = h.oneIn(10)
	}
	if u.fenceDoesNothing {
		u.storageTest = oneOf(h, "", classfence.Failed)
		u.resultsUnreadable = h.oneIn(2)
	}
}

func (u *user) drawPower(h *history) {
	u.cluster = true
	u.power = oneOf(h, untestedScript, testedScript, builtInAgent, builtInAgent)
	if u.platform.stopErasesDisks {
		// The model's built-in agent is that of Proxmox. The test refuses to erase a replica of Longhorn.
		u.power = oneOf(h, untestedScript, testedScript, testedScript, testedScript)
		if u.driver == longhorn {
			u.power = untestedScript
		}
	}

	for i := range u.nodes {
		u.plugs = append(u.plugs, i)
	}
	if u.power == testedScript {
		return
	}

	first := h.random.IntN(2)
	switch h.random.IntN(4) {
	case 0: // Two entries are swapped.
		slices.Reverse(u.plugs[first : first+2])
	case 1: // The entries are shifted by a line.
		u.plugs = slices.Concat(u.plugs[:first], u.plugs[first+1:], u.plugs[first:first+1])
	}
}

func (u *user) drawWorkloads(h *history) {
	u.busyNode = u.drawNode(h)
	onceIn := func(n int) string {
		if !h.oneIn(n) {
			return ""
		}
		return oneOf(h, u.busyNode, u.busyNode, u.drawNode(h))
	}

	u.fileUserOn = onceIn(2)
	u.diskUserOn = onceIn(3)
	if !u.noMonitor { // Nothing else can tell such a disk from a share.
		u.sharedDiskOn = onceIn(5)
	}
	if u.platform.stopErasesDisks {
		u.localDatabase = onceIn(1)
	}
}

func (u user) hasUsableStorageFence() bool {
	lacksAddresses := u.sidecarFence == classfence.Network && u.noMonitor
	lacksKeepOff := u.detach && u.noKeepOff
	return u.storageTest == classfence.Passed && !u.resultsUnreadable && !lacksAddresses && !lacksKeepOff && u.driver != longhorn
}

// setup passes no flag but the mode, the fence and the power file, and that file has nothing but its entries.
func (u user) setup() setup {
	return setup{
		nodes: u.nodes, platform: u.platform.name, driver: u.driver, lag: u.lag, fullLifecycle: true, defaultLimit: true, untested: true,
		sidecar: u.sidecarFence != "", storageFence: u.sidecarFence, idle: !u.cluster, detachFence: u.detach,
		noPower: u.power == "", file: u.powerFile(), fenceDoesNothing: u.fenceDoesNothing, writesHang: u.writesHang,
		nodeMonitor: !u.noMonitor, noAddresses: u.noMonitor, noKeepOff: u.noKeepOff, mayNotPatchPods: u.mayNotPatchPods,
		prepare: u.prepare,
	}
}

func (u user) powerFile() string {
	switch u.power {
	case builtInAgent:
		return withVMs(u.plugs...)
	case untestedScript:
		var plugs []string
		for _, number := range u.plugs {
			plugs = append(plugs, fmt.Sprint("n", number))
		}
		return withPlugs(plugs...)
	}
	return strings.ReplaceAll(oneDevice, "test:", u.platform.name+":")
}

func (u user) prepare(w *world) {
	w.logf("the user is %+v", u)
	w.api.SetFault(u.forbidResults)
	if u.storageTest != "" {
		fakeapi.Edit(w.api, namespace, classfence.ResultsConfigMap, func(results *v1.ConfigMap) { results.Data = testResults(u.storageTest) })
	}
	if u.power == builtInAgent {
		onVMs("").prepare(w)
	}

	if u.fileUserOn != "" {
		w.addFileUser("notes", u.fileUserOn)
	}
	if u.diskUserOn != "" {
		w.addDiskUser("db-app", u.diskUserOn)
	}
	if u.sharedDiskOn != "" {
		w.addSharedDisk(u.sharedDiskOn)
	}
	if u.localDatabase != "" {
		w.addLocalDatabase(u.localDatabase)
	}
}
