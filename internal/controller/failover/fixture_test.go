package failover

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"
	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func TestMain(m *testing.M) {
	// The second handler throttles by the real time, and would sleep for years on synctest's clock.
	utilruntime.ErrorHandlers = utilruntime.ErrorHandlers[:1]
	goleak.VerifyTestMain(m)
}

const (
	testDriver  = "sim.example.com"
	otherDriver = "other.example.com"
)

// noon is the start time of every test.
var noon = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

// world is a cluster described by lines of text; see world.line for the syntax.
type world struct {
	now         time.Time
	policy      Policy
	fence       string
	started     time.Time
	synced      bool
	driver      *storagev1.CSIDriver
	nodes       map[string]*v1.Node
	csiNodes    map[string]*storagev1.CSINode
	namespaces  map[string]*v1.Namespace
	classes     map[string]*storagev1.StorageClass
	volumes     map[string]*v1.PersistentVolume
	claims      map[string]*v1.PersistentVolumeClaim
	pods        map[string]*v1.Pod
	attachments map[string]*storagev1.VolumeAttachment
	verdicts    map[volume.Key]volume.Verdict
	sets        map[types.NamespacedName]*appsv1.StatefulSet
	overdue     []string
	memory      Memory
	// lines are all that were added.
	lines []string

	// These count only with "policy drivers=".
	other     *storagev1.CSIDriver
	sidecars  map[string]bool
	obstacles map[string]string
	subject   *v1.ObjectReference
}

// newWorld starts with the driver, the namespace default, fence=detach in
// enforce, and a hold-off that is over.
func newWorld(lines ...string) *world {
	w := &world{
		now: noon, started: noon.Add(-time.Hour), synced: true, policy: DefaultPolicy(testDriver),
		nodes: map[string]*v1.Node{}, csiNodes: map[string]*storagev1.CSINode{}, namespaces: map[string]*v1.Namespace{},
		volumes: map[string]*v1.PersistentVolume{}, claims: map[string]*v1.PersistentVolumeClaim{},
		pods: map[string]*v1.Pod{}, attachments: map[string]*storagev1.VolumeAttachment{},
		verdicts: map[volume.Key]volume.Verdict{}, classes: map[string]*storagev1.StorageClass{},
		sets: map[types.NamespacedName]*appsv1.StatefulSet{}, sidecars: map[string]bool{}, obstacles: map[string]string{},
	}
	w.policy.Mode, w.fence = ModeEnforce, fenceDetach
	w.add("driver", "namespace default")
	w.add(lines...)
	return w
}

// add creates or replaces the objects that the lines describe.
func (w *world) add(lines ...string) *world {
	for _, line := range lines {
		if fields := strings.Fields(line); len(fields) > 0 {
			w.lines = append(w.lines, line)
			if err := w.line(fields[0], lineArgs(fields[1:])); err != nil {
				panic(fmt.Sprintf("%q: %v", line, err))
			}
		}
	}
	return w
}

type lineArgs []string

func (args lineArgs) flag(arg string) bool { return slices.Contains(args, arg) }

// values returns the values of all key=value arguments.
func (args lineArgs) values(key string) []string {
	var out []string
	for _, arg := range args {
		if value, ok := strings.CutPrefix(arg, key+"="); ok {
			out = append(out, value)
		}
	}
	return out
}

func (args lineArgs) value(key, otherwise string) string {
	if values := args.values(key); len(values) > 0 {
		return values[0]
	}
	return otherwise
}

func (args lineArgs) pairs(key string) map[string]string {
	out := map[string]string{}
	for _, pair := range args.values(key) {
		k, v, _ := strings.Cut(pair, "=")
		out[k] = strings.ReplaceAll(v, "_", " ")
	}
	return out
}

func (w *world) line(kind string, args lineArgs) error {
	switch kind {
	case "policy":
		return w.setPolicy(args)
	case "unsynced":
		w.synced = false
	case "started":
		w.started = w.now
	case "driver":
		w.driver = w.newDriver(testDriver, args)
	case "other-driver":
		w.other = w.newDriver(otherDriver, args)
	case "obstacle":
		w.obstacles[args[0]] = "it has no device"
	case "namespace":
		w.namespaces[args[0]] = &v1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: args[0], Labels: args.pairs("label"), Annotations: args.pairs("annotation")}}
	case "class":
		w.classes[args[0]] = &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: args[0], Annotations: args.pairs("annotation")}}
	case "statefulset":
		w.sets[types.NamespacedName{Namespace: "default", Name: args[0]}] = &appsv1.StatefulSet{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: args[0], Annotations: args.pairs("annotation")},
		}
	case "overdue":
		w.overdue = args
	case "node":
		w.addNode(args)
	case "volume":
		w.addVolume(args)
	case "claim":
		w.addClaim(args)
	case "pod":
		return w.addPod(args)
	case "attached":
		w.addAttachment(args)
	case "verdict":
		return w.addVerdict(args)
	case "remove":
		return w.remove(args[0], args[1:])
	default:
		return fmt.Errorf("unknown kind %s", kind)
	}
	return nil
}

func (w *world) newDriver(name string, args lineArgs) *storagev1.CSIDriver {
	if delete(w.sidecars, name); args.flag("sidecar") {
		w.sidecars[name] = true
	}
	if args.flag("absent") {
		return nil
	}
	return &storagev1.CSIDriver{
		ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID("uid-" + name), Annotations: args.pairs("annotation")},
		Spec:       storagev1.CSIDriverSpec{AttachRequired: new(!args.flag("attach-not-required"))},
	}
}

func (w *world) setPolicy(args lineArgs) error {
	p := &w.policy
	if names := args.values("drivers"); names != nil {
		p.Drivers = volume.ClusterDrivers(slices.DeleteFunc(names, func(name string) bool { return name == "all" }), nil)
	}
	p.Mode, w.fence = Mode(args.value("mode", string(p.Mode))), args.value("fence", w.fence)
	p.Scope, p.TrustNodeDeletion = Scope(args.value("scope", string(p.Scope))), p.TrustNodeDeletion || args.flag("trust-node-deletion")
	p.MaxFailingNodes = intstr.Parse(args.value("max-failing-nodes", p.MaxFailingNodes.String()))
	if _, err := fmt.Sscan(args.value("moves-per-minute", fmt.Sprint(p.MovesPerMinute)), &p.MovesPerMinute); err != nil {
		return err
	}
	return p.Validate()
}

func (w *world) addNode(args lineArgs) {
	name := args[0]
	node := &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID("node-" + name), Labels: args.pairs("label"), Annotations: args.pairs("annotation")}}
	node.Labels[v1.LabelHostname] = name
	ready := v1.ConditionTrue
	if args.flag("not-ready") || args.flag("off") {
		ready = v1.ConditionUnknown
	}
	if args.flag("unhealthy") {
		ready = v1.ConditionFalse
	}
	if args.flag("off") {
		args = append(args, "taint="+v1.TaintNodeOutOfService+"=x:NoExecute")
	}
	for _, name := range args.values("in-use") {
		node.Status.VolumesInUse = append(node.Status.VolumesInUse, v1.UniqueVolumeName("kubernetes.io/csi/"+testDriver+"^h-"+name))
	}
	// held-for=NAME or held-for=NAME:fenced
	if name, fenced := strings.CutSuffix(args.value("held-for", ""), ":fenced"); name != "" {
		node.Annotations[volume.HoldKey(w.policy.drivers().Name())] = fmt.Sprintf(`{"volumes":[{"pv":%q,"handle":%q,"fenced":%t}]}`, name, "h-"+name, fenced)
		args = append(args, "held")
	}
	node.Status.Conditions = []v1.NodeCondition{{Type: v1.NodeReady, Status: ready}}
	if age, err := time.ParseDuration(args.value("age", "")); err == nil {
		node.Status.Conditions[0].LastTransitionTime = metav1.NewTime(w.now.Add(-age))
	}
	if !args.flag("without-address") {
		node.Status.Addresses = []v1.NodeAddress{{Type: v1.NodeInternalIP, Address: "10.0.0.1"}}
	}
	node.Status.Allocatable = v1.ResourceList{v1.ResourcePods: resource.MustParse(args.value("places", "110"))}
	node.Spec.Unschedulable = args.flag("cordoned")
	if args.flag("held") {
		node.Spec.Taints = append(node.Spec.Taints, v1.Taint{Key: volume.HoldKey(w.policy.drivers().Name()), Effect: v1.TaintEffectNoSchedule})
	}
	for _, taint := range args.values("taint") {
		key, effect, _ := strings.Cut(taint, ":")
		key, value, _ := strings.Cut(key, "=")
		node.Spec.Taints = append(node.Spec.Taints, v1.Taint{Key: key, Value: value, Effect: v1.TaintEffect(effect)})
	}
	w.nodes[name] = node
	w.csiNodes[name] = &storagev1.CSINode{ObjectMeta: metav1.ObjectMeta{Name: name}}
	if !args.flag("without-driver") {
		w.csiNodes[name].Spec.Drivers = []storagev1.CSINodeDriver{{Name: otherDriver, NodeID: name}, {Name: testDriver, NodeID: name}}
	}
	if args.flag("without-other-driver") {
		w.csiNodes[name].Spec.Drivers = w.csiNodes[name].Spec.Drivers[1:]
	}
}

func onNodes(names []string) *v1.VolumeNodeAffinity {
	return &v1.VolumeNodeAffinity{Required: &v1.NodeSelector{NodeSelectorTerms: []v1.NodeSelectorTerm{{
		MatchExpressions: []v1.NodeSelectorRequirement{{Key: v1.LabelHostname, Operator: v1.NodeSelectorOpIn, Values: names}},
	}}}}
}

// addVolume adds a PersistentVolume and a claim of the same name, bound to each
// other. A claim alone may name any volume.
func (w *world) addVolume(args lineArgs) {
	name, ns := args[0], args.value("ns", "default")
	pv := &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name}}
	pv.Spec.StorageClassName = args.value("class", "")
	for _, mode := range strings.Split(args.value("modes", "RWO"), ",") {
		pv.Spec.AccessModes = append(pv.Spec.AccessModes, map[string]v1.PersistentVolumeAccessMode{
			"RWO": v1.ReadWriteOnce, "RWX": v1.ReadWriteMany, "ROX": v1.ReadOnlyMany, "RWOP": v1.ReadWriteOncePod,
		}[mode])
	}
	if args.flag("block") {
		pv.Spec.VolumeMode = new(v1.PersistentVolumeBlock)
	}
	if nodes := args.value("nodes", ""); nodes != "" {
		pv.Spec.NodeAffinity = onNodes(strings.Split(nodes, ","))
	}
	switch local := args.value("local", ""); {
	case local != "":
		pv.Spec.Local = &v1.LocalVolumeSource{Path: "/disk"}
		pv.Spec.NodeAffinity = onNodes([]string{local})
	default:
		pv.Spec.CSI = &v1.CSIPersistentVolumeSource{Driver: args.value("driver", testDriver), VolumeHandle: args.value("handle", "h-"+name), FSType: args.value("fs", "")}
		if !args.flag("without-cluster") {
			pv.Spec.CSI.VolumeAttributes = map[string]string{volume.ClusterParameter: "a"}
		}
	}
	if !args.flag("unclaimed") {
		pv.Spec.ClaimRef = &v1.ObjectReference{Namespace: ns, Name: name, UID: types.UID(args.value("claim-ref", "claim-"+name))}
	}
	w.volumes[name] = pv
	w.addClaim(args)
}

func (w *world) addClaim(args lineArgs) {
	name, ns := args[0], args.value("ns", "default")
	w.claims[ns+"/"+name] = &v1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: ns, Name: name, UID: types.UID("claim-" + name), Annotations: args.pairs("annotation")},
		Spec:       v1.PersistentVolumeClaimSpec{VolumeName: args.value("names", name)},
	}
}

func (w *world) addPod(args lineArgs) error {
	name, ns := args[0], args.value("ns", "default")
	pod := &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: ns, Name: name, UID: types.UID(args.value("uid", "uid-"+name)), Labels: args.pairs("label"), Annotations: args.pairs("annotation")},
		Spec:       v1.PodSpec{NodeName: args.value("on", ""), NodeSelector: args.pairs("selector"), Containers: []v1.Container{{Name: "main"}}},
		Status:     v1.PodStatus{Phase: v1.PodPhase(args.value("phase", "Running"))},
	}
	if owner := args.value("owner", "StatefulSet/db"); owner != "none" {
		kind, of, _ := strings.Cut(owner, "/")
		yes := true
		pod.OwnerReferences = []metav1.OwnerReference{{Kind: kind, Name: of, UID: types.UID("owner-" + of), Controller: &yes}}
	}
	if args.flag("unschedulable") {
		pod.Status = v1.PodStatus{Phase: v1.PodPending, Conditions: []v1.PodCondition{{Type: v1.PodScheduled, Status: v1.ConditionFalse, Reason: v1.PodReasonUnschedulable}}}
	}
	if stop := args.value("stop", ""); stop != "" {
		d, err := time.ParseDuration(stop)
		if err != nil {
			return err
		}
		at := metav1.NewTime(w.now.Add(d))
		pod.DeletionTimestamp, pod.DeletionGracePeriodSeconds = &at, new(int64(30))
	}
	for _, key := range args.values("tolerates") {
		pod.Spec.Tolerations = append(pod.Spec.Tolerations, v1.Toleration{Key: strings.TrimSuffix(key, "*"), Operator: v1.TolerationOpExists})
	}
	for _, topology := range []string{v1.LabelHostname, v1.LabelTopologyZone} {
		if near := args.pairs("near-" + topology); len(near) > 0 {
			pod.Spec.Affinity = &v1.Affinity{PodAffinity: &v1.PodAffinity{RequiredDuringSchedulingIgnoredDuringExecution: []v1.PodAffinityTerm{{
				TopologyKey: topology, LabelSelector: &metav1.LabelSelector{MatchLabels: near},
			}}}}
		}
	}
	w.mount(pod, args)
	w.pods[ns+"/"+name] = pod
	return nil
}

// mount gives the pod its volumes: uses=a,b:ro for claims, has=KIND[:ro] for
// the rest.
func (w *world) mount(pod *v1.Pod, args lineArgs) {
	put := func(spec string, source v1.VolumeSource) {
		_, mode, _ := strings.Cut(spec, ":")
		name := fmt.Sprintf("vol-%d", len(pod.Spec.Volumes))
		pod.Spec.Volumes = append(pod.Spec.Volumes, v1.Volume{Name: name, VolumeSource: source})
		c := &pod.Spec.Containers[0]
		if mode == "block" {
			c.VolumeDevices = append(c.VolumeDevices, v1.VolumeDevice{Name: name})
			return
		}
		c.VolumeMounts = append(c.VolumeMounts, v1.VolumeMount{Name: name, ReadOnly: mode == "ro"})
	}
	for _, list := range args.values("uses") {
		for _, spec := range strings.Split(list, ",") {
			claim, mode, _ := strings.Cut(spec, ":")
			put(spec, v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: claim, ReadOnly: mode == "source-ro"}})
		}
	}
	for _, list := range args.values("has") {
		for _, spec := range strings.Split(list, ",") {
			kind, mode, _ := strings.Cut(spec, ":")
			put(spec, map[string]v1.VolumeSource{
				"hostPath":    {HostPath: &v1.HostPathVolumeSource{Path: "/etc/localtime"}},
				"nfs":         {NFS: &v1.NFSVolumeSource{Server: "s", Path: "/"}},
				"iscsi":       {ISCSI: &v1.ISCSIVolumeSource{}},
				"cephfs":      {CephFS: &v1.CephFSVolumeSource{}},
				"emptyDir":    {EmptyDir: &v1.EmptyDirVolumeSource{}},
				"ephemeral":   {Ephemeral: &v1.EphemeralVolumeSource{}},
				"configMap":   {ConfigMap: &v1.ConfigMapVolumeSource{}},
				"secret":      {Secret: &v1.SecretVolumeSource{}},
				"projected":   {Projected: &v1.ProjectedVolumeSource{}},
				"downwardAPI": {DownwardAPI: &v1.DownwardAPIVolumeSource{}},
				"inline":      {CSI: &v1.CSIVolumeSource{Driver: "inline.example.com", ReadOnly: map[string]*bool{"source-ro": new(true)}[mode]}},
			}[kind])
		}
	}
}

func (w *world) addAttachment(args lineArgs) {
	pv, node := args[0], args[1]
	name := "va-" + pv + "-" + node
	va := &storagev1.VolumeAttachment{
		ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(args.value("uid", "uid-"+name)), Annotations: args.pairs("annotation")},
		Spec: storagev1.VolumeAttachmentSpec{
			Attacher: args.value("driver", testDriver), NodeName: node,
			Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: &pv},
		},
		Status: storagev1.VolumeAttachmentStatus{Attached: !args.flag("not-yet")},
	}
	if args.flag("finalizer") {
		va.Finalizers = []string{"external-attacher/sim-example-com"}
	}
	if args.flag("fenced") {
		va.Annotations[volume.AnnotationFenced] = "{}"
	}
	if args.flag("deleting") {
		va.DeletionTimestamp = &metav1.Time{Time: w.now}
	}
	w.attachments[name] = va
}

func (w *world) addVerdict(args lineArgs) error {
	key := volume.Key{Handle: volume.Handle("h-" + args[0]), Node: args[1]}
	if key.Node == "everywhere" {
		key.Node = ""
	}
	age, err := time.ParseDuration(args.value("age", "10s"))
	if err != nil {
		return err
	}
	v := volume.Verdict{
		Key: key, State: volume.State(args.value("state", "Inaccessible")), Confirmed: !args.flag("unconfirmed"),
		Since: w.now.Add(-age), ConfirmedAt: w.now, Reason: "PathLost", Source: volume.Source(args.value("source", string(volume.SourcePodStatus))),
	}
	v.Remount, v.Stalled, v.OnNetwork = args.flag("remount"), args.flag("stalled"), args.flag("on-network")
	v.OnDisk = args.flag("on-disk")
	if !v.Confirmed {
		v.ConfirmedAt = time.Time{}
	}
	if suspect := args.value("suspect", ""); suspect != "" {
		d, err := time.ParseDuration(suspect)
		if err != nil {
			return err
		}
		v.SuspectUntil = w.now.Add(d)
	}
	w.verdicts[key] = v
	return nil
}

func (w *world) remove(kind string, args lineArgs) error {
	switch kind {
	case "pod":
		delete(w.pods, args.value("ns", "default")+"/"+args[0])
	case "node":
		delete(w.nodes, args[0])
	case "namespace":
		delete(w.namespaces, args[0])
	case "claim":
		delete(w.claims, "default/"+args[0])
	case "volume":
		delete(w.volumes, args[0])
	case "attached":
		delete(w.attachments, "va-"+args[0]+"-"+args[1])
	case "verdict":
		key := volume.Key{Handle: volume.Handle("h-" + args[0]), Node: args[1]}
		if key.Node == "everywhere" {
			key.Node = ""
		}
		delete(w.verdicts, key)
	default:
		return fmt.Errorf("cannot remove a %s", kind)
	}
	return nil
}

// snapshot renders the world as the planner sees it.
func (w *world) snapshot() Snapshot {
	s := Snapshot{
		Policy: w.policy, Synced: w.synced, Started: w.started, CSIDriver: w.driver, Nodes: w.nodes, CSINodes: w.csiNodes,
		Namespaces: w.namespaces, Classes: w.classes, Volumes: w.volumes, Memory: w.memory, StatefulSets: w.sets, Overdue: w.overdue,
		Claims: map[types.NamespacedName]*v1.PersistentVolumeClaim{}, Pods: map[string][]*v1.Pod{},
		Attachments: map[string][]*storagev1.VolumeAttachment{},
	}
	for _, pvc := range w.claims {
		s.Claims[types.NamespacedName{Namespace: pvc.Namespace, Name: pvc.Name}] = pvc
	}
	for _, key := range slices.Sorted(maps.Keys(w.pods)) {
		s.Pods[w.pods[key].Spec.NodeName] = append(s.Pods[w.pods[key].Spec.NodeName], w.pods[key])
	}
	for _, key := range slices.Sorted(maps.Keys(w.attachments)) {
		s.Attachments[w.attachments[key].Spec.NodeName] = append(s.Attachments[w.attachments[key].Spec.NodeName], w.attachments[key])
	}
	s.CSIDrivers = map[string]*storagev1.CSIDriver{testDriver: w.driver, otherDriver: w.other}
	if s.Verdicts = w.listVerdicts(); w.policy.Drivers.IsCluster() {
		s.CSIDriver = nil
		s.Sidecars = w.sidecars
	}
	s.Failed, s.Fences = failedNodesOf(s.Verdicts), w.Offers(nil)
	return s
}

// listVerdicts returns the verdicts as health gives them: for several drivers, with the driver in each handle.
func (w *world) listVerdicts() (verdicts []volume.Verdict) {
	for _, key := range slices.SortedFunc(maps.Keys(w.verdicts), compareKeys) {
		v := w.verdicts[key]
		if w.policy.Drivers.IsCluster() {
			v.Key.Handle, _ = handleOf(w.volumes[strings.TrimPrefix(string(v.Key.Handle), "h-")], w.policy.Drivers)
		}
		if v.Key.Handle != "" && !slices.ContainsFunc(verdicts, func(other volume.Verdict) bool { return other.Key == v.Key }) {
			verdicts = append(verdicts, v)
		}
	}
	return verdicts
}

func compareKeys(a, b volume.Key) int {
	return strings.Compare(string(a.Handle)+" "+a.Node, string(b.Handle)+" "+b.Node)
}

func decide(s Snapshot, now time.Time) Decision {
	p, _ := makePlan(s, now)
	return p.decision()
}

// decide decides and keeps the memory for the next time.
func (w *world) decide() Decision {
	d := decide(w.snapshot(), w.now)
	w.memory = d.Memory
	return d
}

// objects lists the world for a fake clientset.
func (w *world) objects() []runtime.Object {
	var out []runtime.Object
	for _, driver := range []*storagev1.CSIDriver{w.driver, w.other} {
		if driver != nil {
			out = append(out, driver)
		}
	}
	for _, set := range w.sets {
		out = append(out, set)
	}
	out = appendAll(out, w.nodes)
	out = appendAll(out, w.csiNodes)
	out = appendAll(out, w.namespaces)
	out = appendAll(out, w.classes)
	out = appendAll(out, w.volumes)
	out = appendAll(out, w.claims)
	out = appendAll(out, w.pods)
	return appendAll(out, w.attachments)
}

func appendAll[T runtime.Object](out []runtime.Object, from map[string]T) []runtime.Object {
	for _, key := range slices.Sorted(maps.Keys(from)) {
		out = append(out, from[key])
	}
	return out
}

// answerTo finds the answer on a volume of a node.
func answerTo(d Decision, vol, node string) (Answer, bool) {
	for _, a := range d.Answers {
		if handle := string(a.Key.Handle); a.Key.Node == node && (handle == "h-"+vol || strings.Contains(handle, "^") && a.PV == vol) {
			return a, true
		}
	}
	return Answer{}, false
}

// codes lists an answer's reasons.
func codes(a Answer) []Code {
	out := []Code{}
	for _, r := range a.Reasons {
		out = append(out, r.Code)
	}
	return out
}

// wantAnswer checks the action for a volume on n1 and, if given, the deciding reason.
func wantAnswer(t *testing.T, d Decision, vol string, action Action, code ...Code) {
	t.Helper()
	if a, _ := answerTo(d, vol, "n1"); a.Action != action || len(code) > 0 && a.Primary().Code != code[0] {
		t.Fatalf("%s: %s %v, want %s %v", vol, a.Action, codes(a), action, code)
	}
}

func cluster(lines ...string) *world {
	w := newWorld("node n1", "node n2", "node n3", "volume data", "pod db-0 on=n1 uses=data", "attached data n1")
	return w.add(lines...)
}

// base is a cluster in which "data" fails from n1 and db-0 moves.
func base(lines ...string) *world { return cluster("verdict data n1").add(lines...) }

// dead is a cluster in which n1 has failed, and db-0 moves behind a fence.
func dead(lines ...string) *world {
	return cluster("node n1 not-ready", "verdict data n1 source=node").add(lines...)
}

// twoDrivers is base under ha-sidecar cluster. The volume "share" is of the other driver, which does not attach.
func twoDrivers(lines ...string) *world {
	return base("policy fence=none drivers=all", "other-driver attach-not-required", "volume share modes=RWX driver="+otherDriver).add(lines...)
}

// hung is twoDrivers with a power fence, and n1 has failed.
func hung(lines ...string) *world {
	return twoDrivers("policy fence=power", "node n1 not-ready", "verdict data n1 source=node").add(lines...)
}

// movedPods lists the pods that are to leave, as the leads of the closures have them.
func movedPods(d Decision) (names []string) {
	for _, a := range d.Answers {
		if a.Action == ActionMove && a.Lead {
			for _, pod := range a.Closure.Pods {
				names = append(names, pod.Name)
			}
		}
	}
	slices.Sort(names)
	return names
}

// movedFrom lists the nodes that pods are to leave.
func movedFrom(d Decision) []string {
	from := map[string]bool{}
	for _, a := range d.Answers {
		if a.Action == ActionMove {
			from[a.Key.Node] = true
		}
	}
	return slices.Sorted(maps.Keys(from))
}
