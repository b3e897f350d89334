package model

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
	"github.com/ha-sidecar/ha-sidecar/test/kit/podhealth"
)

// renewInterval is how often a kubelet renews its Lease, and reports the volumes that it has unmounted.
const renewInterval = 10 * time.Second

// machine is a computer with a kubelet.
type machine struct {
	name, address string
	// notReadyMessage is the message of Ready=False.
	notReadyMessage string
	// bridge is its address on the pod network.
	bridge     string
	providerID string
	labels     map[string]string
	// report is what its platform says about it to a built-in agent.
	report agentspec.Report
	// cords is the number of its power cords, and deadOutlets has the plugs of those that are switched off.
	cords       int
	deadOutlets sets.Set[string]

	// quick is true if its kubelet is one of setup.quickKubelets.
	quick bool

	on    bool
	boots int
	// lastOff is the latest second in which it was off, with the value of boots at that time.
	lastOff struct {
		at        time.Time
		afterBoot int
	}
	// bootTime is how long its kubelet takes to start, and bootedAt is when that of this boot does.
	bootTime time.Duration
	bootedAt time.Time
	ailments
	// shutdown is the graceful shutdown that is under way, or nil.
	shutdown *shutdown
	// announcedAt is when the last one began.
	announcedAt time.Time

	// renewAt is when the kubelet next renews its Lease, and renewed is when it last did.
	renewAt, renewed time.Time
	// silentAt is when the kubelet last failed to reach the API server.
	silentAt time.Time
	// unansweredAt is when its port was last silent.
	unansweredAt time.Time
	// readOffAt is when its BMC last answered, if that answer was "off". It is zero otherwise.
	readOffAt time.Time
	// started is true once this boot has renewed its Lease.
	started bool
	// startedByUser is true if a user began this boot, of which ha-sidecar learns only from the kubelet.
	startedByUser bool
	// runs has the pods with volumes whose containers run, by workload. broken has the workloads whose mount has failed.
	runs   map[string]types.UID
	broken sets.Set[string]
	// stale has the pods whose mount only a new one repairs.
	stale sets.Set[types.UID]
	// awaitsStorage has those of broken that work again once the storage does.
	awaitsStorage sets.Set[string]
	// mounts has the mounts that are under way or have yet to be undone, by workload.
	mounts map[string]*mount
	// scratchVolumes has the scratch volume that it last mounted for each workload.
	scratchVolumes map[string]string
	// lostClass is a StorageClass whose volumes return errors on this machine, or "". No reboot changes it.
	lostClass string
	// staleProbes has the pods whose readiness its kubelet has yet to report again, as after its container runtime has hung.
	staleProbes sets.Set[types.UID]
	// pluginDown is true while no node plugin is registered with its kubelet. No reboot changes it.
	pluginDown bool
	// lacksKubelet is true while its kubelet fails to start. No reboot changes it.
	lacksKubelet bool
	// fenced are the volumes that it has lost to a fence, and still has mounted.
	fenced sets.Set[string]
	// hasJoined is set once its Node has been Ready.
	hasJoined bool
	// lastNode is its Node as Kubernetes last saw it, and lastNodeAt is when that was.
	lastNode   *v1.Node
	lastNodeAt time.Time
	// seenReady is what the node lifecycle controller saw last.
	seenReady bool
	// reportedStorageLost is what its CSINode says.
	reportedStorageLost bool

	// clockAhead is how wrong the times are that its kubelet writes.
	clockAhead skew
	// filtered: a firewall drops ha-sidecar's packets to it.
	filtered bool
	// leftToUser: a user has switched it off or has deleted its Node, and starts it in the end.
	leftToUser bool
	// inMaintenance: a user has drained it. afterDrain is what that user does next.
	inMaintenance bool
	afterDrain    func(*world, *machine)
}

// ailments are what a boot cures.
type ailments struct {
	// isolated: while it is cut, it answers no packet at all.
	isolated bool
	// hibernates: it is isolated, and writes nothing for now. It counts as a writer, because its mounts work when it resumes.
	hibernates bool
	// cut: the kubelet sends nothing to the API server, and its containers go on. portWhileCut shows why: by default it hangs.
	cut          bool
	portWhileCut portState
	// mute: the kubelet only renews its Lease.
	mute bool
	// renewsEvery replaces renewInterval, for a kubelet that is starved.
	renewsEvery time.Duration
	// flaps: the kubelet works for ten seconds, and then hangs until Kubernetes has given its node up.
	flaps bool
	// notReady: the kubelet works, but reports Ready=False.
	notReady bool
	// startError: the kubelet starts no pod, and reports this.
	startError startError
	// runtimeHungAt is when the container runtime began to hang, or zero.
	runtimeHungAt time.Time
	// storageLost: the node plugin of blockDriver reports that it cannot reach the storage.
	storageLost bool
	// ioHangs: the workloads whose mounts have failed get no error, and cannot be killed.
	ioHangs bool
	// neverMounts: no pod gets its volume, and nothing reports why.
	neverMounts bool
	// neverUnmounts is a volume that stays in use after its pod has stopped.
	neverUnmounts v1.UniqueVolumeName
	// crashed is a component of the control plane that does not work here.
	crashed component
}

func (m *machine) isBooted() bool { return m.on && !time.Now().Before(m.bootedAt) }

// renewInterval is a quarter of the duration of the kubelet's Lease.
func (m *machine) renewInterval() time.Duration {
	if m.quick {
		return 4 * time.Second
	}
	return renewInterval
}

func (m *machine) bootID() string { return fmt.Sprintf("%s-boot%d", m.name, m.boots) }

func (w *world) machine(name string) *machine {
	return w.machines[slices.IndexFunc(w.machines, func(m *machine) bool { return m.name == name })]
}

// cut cuts nodes off from the API server. They go on writing their volumes.
func (w *world) cut(names ...string) {
	w.do(func() {
		for _, name := range names {
			w.logf("%s is cut off", name)
			w.machine(name).cut = true
		}
	})
}

func (w *world) powerOff(m *machine) {
	w.logf("machine %s is off", m.name)
	m.on, m.started, m.startedByUser, m.ailments = false, false, false, ailments{}
	m.shutdown = nil
	clear(m.runs)
	clear(m.mounts)
	clear(m.fenced)
	clear(m.broken)
	clear(m.stale)
	w.syncAPI()
}

// powerOn is a user who starts a machine, and its outlets first.
func (w *world) powerOn(m *machine) {
	clear(m.deadOutlets)
	m.startedByUser = m.startedByUser || !m.on
	w.boot(m)
}

func (w *world) boot(m *machine) {
	if !m.on {
		m.on, m.boots, m.bootedAt = true, m.boots+1, time.Now().Add(m.bootTime)
		m.renewAt = m.bootedAt
		w.logf("machine %s starts %s", m.name, m.bootID())
	}
}

// bootWithoutKubelet reboots a machine, whose port then refuses connections until repairKubelet.
func (w *world) bootWithoutKubelet(m *machine) {
	m.lacksKubelet = true
	w.rebootIfOn(m)
}

func (w *world) repairKubelet(m *machine) {
	m.lacksKubelet = false
	endCut(w, m)
}

// runKubelet renews the Lease, reports the status a second later, and only then runs pods.
func (w *world) runKubelet(m *machine) {
	if m.flaps {
		m.cut = w.steps%65 >= 10
	}
	if m.lacksKubelet {
		stopKubelet(m)
	}

	switch node := w.nodes[m.name]; {
	case !m.on || m.cut || w.apiDown:
	case !time.Now().Before(m.renewAt):
		if m.started && !m.mute && m.shutdown == nil {
			w.reportVolumesInUse(m)
		}
		w.renew(m)
	case !m.started || m.mute || m.shutdown != nil:
	case node == nil, node.Status.Conditions[0].Status != m.readiness().Status, node.Status.NodeInfo.BootID != m.bootID():
		w.reportStatus(m)
	default:
		if m.quick && w.isDue(2*time.Second) {
			w.reportVolumesInUse(m)
		}
		w.runPods(m, node)
		w.reportMirrorPods(m)
		w.reportStorageHealth(m)
	}
}

func (w *world) renew(m *machine) {
	delete(w.unconfirmedOffs, m.name)
	m.started, m.renewed, m.renewAt = true, time.Now(), time.Now().Add(cmp.Or(m.renewsEvery, m.renewInterval()))
	if fakeapi.Get[coordinationv1.Lease](w.api, v1.NamespaceNodeLease, m.name) == nil {
		w.api.Add(newLease(m))
	}
	fakeapi.Edit(w.api, v1.NamespaceNodeLease, m.name, func(lease *coordinationv1.Lease) { lease.Spec.RenewTime = new(metav1.NewMicroTime(m.clockAhead.now())) })
}

func (w *world) reportStatus(m *machine) {
	if w.nodes[m.name] == nil {
		w.api.Add(newNode(m))
	} else if w.nodes[m.name].Status.NodeInfo.BootID != m.bootID() {
		w.reportNewSandboxes(m)
	}
	w.editNode(m.name, func(node *v1.Node) {
		node.Status.NodeInfo.BootID, node.Status.Conditions = m.bootID(), []v1.NodeCondition{m.readiness()}
		node.Status.VolumesInUse = m.volumesInUse()
	})
	w.reportInterfaces(m)
}

// reportNewSandboxes is what a boot does to the pods that ran before it.
func (w *world) reportNewSandboxes(m *machine) {
	for _, pod := range w.podsOn(m.name) {
		if sandbox := podCondition(pod, v1.PodReadyToStartContainers); sandbox.Status == v1.ConditionTrue {
			sandbox.LastTransitionTime = metav1.Now()
			w.editPod(pod.Name, func(pod *v1.Pod) { setCondition(pod, sandbox) })
		}
	}
}

// addressOf is where the storage sees the mount of a volume.
func (m *machine) addressOf(name string) string {
	return []string{m.address, m.bridge}[name[len(name)-1]%2]
}

// reportInterfaces is the monitor of another driver, so that it says nothing about our volumes. All nodes have docker0.
func (w *world) reportInterfaces(m *machine) {
	if w.noAddresses {
		return
	}

	report := volume.NodeReport{Network: &volume.NodeNetwork{BootID: m.bootID(), Interfaces: []string{m.address, m.bridge, "172.17.0.1"}}}
	fakeapi.Edit(w.api, "", m.name, func(node *storagev1.CSINode) {
		metav1.SetMetaDataAnnotation(&node.ObjectMeta, volume.NodeReportKey("other.example.com"), must(report.Encode()))
	})
}

// reconnect lets a running machine renew its Lease and report its status at this instant.
func (w *world) reconnect(m *machine) {
	if m.cut, m.mute = false, false; m.on && !w.apiDown {
		m.bootedAt = time.Time{}
		w.renew(m)
		w.reportStatus(m)
	}
}

func (m *machine) volumesInUse() (inUse []v1.UniqueVolumeName) {
	names := sets.KeySet(m.runs).Union(m.fenced)
	for name, mt := range m.mounts {
		if mt.isInUse() {
			names.Insert(name)
		}
	}

	for name := range names {
		if needsAttachment(name) {
			for _, mounted := range m.withScratchVolume(name) {
				inUse = append(inUse, uniqueName(mounted))
			}
		}
	}
	if m.neverUnmounts != "" && !slices.Contains(inUse, m.neverUnmounts) {
		inUse = append(inUse, m.neverUnmounts)
	}
	slices.Sort(inUse)
	return inUse
}

func (w *world) reportVolumesInUse(m *machine) {
	if node, inUse := w.nodes[m.name], m.volumesInUse(); node != nil && !slices.Equal(node.Status.VolumesInUse, inUse) {
		w.editNode(m.name, func(node *v1.Node) { node.Status.VolumesInUse = inUse })
	}
}

func (w *world) runPods(m *machine, node *v1.Node) {
	if m.runtimeHangs() {
		w.failProbes(m)
		return
	}

	w.undoMounts(m)
	for name, uid := range m.runs {
		if pod := w.podOf(name); pod == nil || pod.UID != uid || move.IsStopping(pod) {
			// The grace period also runs while the process hangs in I/O. It then dies as soon as that returns.
			if w.takesTimeToStop(m, name) || m.cannotKill(name) {
				continue
			}

			delete(m.runs, name)
			delete(m.broken, name)
			if w.lacksPluginFor(m, name) { // Only the plugin can unmount the volume.
				m.mounts[name] = &mount{publishedAt: time.Now()}
			}
			if !w.writesHang {
				delete(m.fenced, name)
			}
		}
	}
	for _, pod := range w.podsOn(m.name) {
		w.correctMark(pod)

		switch workload := workloadOf(pod); {
		case pod.DeletionTimestamp != nil && m.cannotKill(workload):
		case pod.DeletionTimestamp != nil && m.runs[workload] == pod.UID:
		case pod.DeletionTimestamp != nil && m.mounts[workload].isPublished():
		case pod.DeletionTimestamp != nil:
			if *pod.DeletionGracePeriodSeconds > 0 {
				w.editPod(pod.Name, func(pod *v1.Pod) { setStopped(pod); terminateAtOnce(pod) })
			}
		case move.HasStopDeadline(pod):
			w.enforceDeadline(m, pod)
		case wasShutDown(pod), runsToCompletion(pod) && kube.Finished(pod):
		case len(pod.Spec.Volumes) == 0:
			w.restoreReady(pod)
		case time.Now().Before(w.stopsAt[m.runs[workload]]): // The model runs one pod of a workload on a machine.
		case m.runs[workload] != "":
			w.runContainers(m, pod)
		default:
			w.startPod(m, node, pod)
		}
	}
}

// startPod starts a pod if its volumes can be mounted.
func (w *world) startPod(m *machine, node *v1.Node, pod *v1.Pod) {
	switch workload := workloadOf(pod); {
	case runsToCompletion(pod) && pod.Status.Phase == v1.PodRunning: // A reboot has ended its container.
		w.endPod(pod.Name, v1.PodFailed)
	case w.ownFaults[workload] == lacksSecret:
		w.failSecretMount(pod)
	case m.startError != startError{} && w.canMount(m, workload):
		w.failStart(m, pod)
	case !mustLeave(pod, node) && w.canMount(m, workload) && w.mountScratchVolume(m, pod) && w.mountVolume(m, pod):
		m.runs[workload] = pod.UID
		w.reportVolumesInUse(m)
		w.editPod(pod.Name, func(pod *v1.Pod) { w.startContainers(pod); pod.Status.VolumeStatuses = nil })
	case podCondition(pod, v1.PodReadyToStartContainers).Status != v1.ConditionFalse:
		w.editPod(pod.Name, setWaiting)
	}
}

// restoreReady takes back what the node lifecycle controller has written.
func (w *world) restoreReady(pod *v1.Pod) {
	if !looksReady(pod) && podCondition(pod, v1.ContainersReady).Status == v1.ConditionTrue {
		w.editPod(pod.Name, func(pod *v1.Pod) { setCondition(pod, v1.PodCondition{Type: v1.PodReady, Status: v1.ConditionTrue}) })
	}
}

func (w *world) canMount(m *machine, name string) bool {
	if !needsAttachment(name) {
		return true
	}
	attachment := w.attachments[name]
	if attachment == nil || attachment.Spec.NodeName != m.name || attachment.DeletionTimestamp != nil {
		return false
	}
	return attachment.Status.Attached && !m.storageLost && !m.neverMounts && w.storage.admits(m, name)
}

// reportVolumeHealth writes only a change. The first probe of a healthy volume is one.
func (w *world) reportVolumeHealth(m *machine, pod *v1.Pod) {
	var faults []v1.VolumeHealthCondition
	if m.broken.Has(workloadOf(pod)) {
		faults = []v1.VolumeHealthCondition{{Status: v1.VolumeHealthInaccessible, Reason: "IOError"}}
	}
	if m.cannotKill(workloadOf(pod)) {
		faults[0].Reason = "NotResponding"
	}

	entries := []v1.PodVolumeStatus{podhealth.Entry("data", time.Now(), faults...)}
	if usesScratchVolume(pod) {
		entries = append(entries, podhealth.Entry(scratchVolumeName, time.Now(), faults...))
	}

	reported := pod.Status.VolumeStatuses
	if len(reported) == 0 || !slices.Equal(reported[0].HealthStatus.HealthConditions, entries[0].HealthStatus.HealthConditions) {
		w.editPod(pod.Name, func(pod *v1.Pod) { pod.Status.VolumeStatuses = entries })
	}
}

func (w *world) reportStorageHealth(m *machine) {
	if m.reportedStorageLost == m.storageLost {
		return
	}
	m.reportedStorageLost = m.storageLost
	var report []storagev1.StorageHealth
	if m.storageLost {
		conditions := []storagev1.StorageHealthCondition{{Status: storagev1.StorageUnreachable, Reason: "NoPath", LastTransitionTime: metav1.Now()}}
		report = []storagev1.StorageHealth{{Name: blockDriver, HealthConditions: conditions}}
	}
	fakeapi.Edit(w.api, "", m.name, func(node *storagev1.CSINode) { node.Status.StorageHealth = report })
}
