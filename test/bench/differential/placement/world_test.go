package placement

import (
	"encoding/json"
	"fmt"
	"strings"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"pgregory.net/rapid"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kubecache"
	"github.com/ha-sidecar/ha-sidecar/internal/plan/placement"
)

const (
	driver = "sim.example.com"
	// other is the driver that has taken over the in-tree volumes of the world.
	other = "pd.csi.storage.gke.io"
	// boundless is a driver without volume limits, used for unbound claims: we know neither the
	// driver of such a claim nor its limit.
	boundless = "boundless.example.com"
	gpu       = v1.ResourceName("example.com/gpu")
	// feature is one that nodes declare and pods may need.
	feature = "UserNamespacesHostNetworkSupport"
)

// zones are the zones of nodes and volumes. zoneOfOther is the zone key of the driver "other".
var zones = []string{"eu-west-a", "eu-west-b", "eu-west-c"}

const zoneOfOther = "topology.gke.io/zone"

// world is a small random cluster.
type world struct {
	t           *rapid.T
	nodes       []*v1.Node
	namespaces  []*v1.Namespace
	pods        []*v1.Pod
	claims      []*v1.PersistentVolumeClaim
	volumes     []*v1.PersistentVolume
	classes     []*storagev1.StorageClass
	csiNodes    []*storagev1.CSINode
	drivers     []*storagev1.CSIDriver
	attachments []*storagev1.VolumeAttachment
}

func (w *world) upTo(n int, label string) int { return rapid.IntRange(0, n).Draw(w.t, label) }

// once is true one time in n.
func (w *world) once(n int, label string) bool { return w.upTo(n-1, label) == n-1 }

// pick draws by number: a failure prints what is drawn, and the whole world once.
func pick[T any](w *world, label string, options ...T) T {
	return options[w.upTo(len(options)-1, label)]
}

func drawWorld(t *rapid.T) *world {
	w := &world{t: t}
	wait := storagev1.VolumeBindingWaitForFirstConsumer
	w.classes = []*storagev1.StorageClass{
		{ObjectMeta: metav1.ObjectMeta{Name: driver}, Provisioner: driver, VolumeBindingMode: &wait},
		{ObjectMeta: metav1.ObjectMeta{Name: boundless}, Provisioner: boundless, VolumeBindingMode: &wait},
	}
	for _, name := range []string{driver, other} {
		d := &storagev1.CSIDriver{ObjectMeta: metav1.ObjectMeta{Name: name}}
		if w.once(4, "driver must be there") {
			d.Spec.PreventPodSchedulingIfMissing = new(true)
		}
		w.drivers = append(w.drivers, d)
	}
	for _, name := range []string{"a", "b"} {
		w.namespaces = append(w.namespaces, &v1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"team": pick(w, "team", "x", "y")}}})
	}
	for i := range 2 + w.upTo(3, "nodes") {
		w.addNode(fmt.Sprintf("n%d", i))
	}
	for i := range 1 + w.upTo(3, "volumes") {
		w.addVolume(fmt.Sprintf("v%d", i))
	}
	for i := range 1 + w.upTo(7, "pods") {
		w.addPod(fmt.Sprintf("p%d", i))
	}
	for i := range w.upTo(2, "attachments") {
		pv := pick(w, "attached", w.volumes...)
		w.attachments = append(w.attachments, &storagev1.VolumeAttachment{
			ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprintf("va%d", i)},
			Spec: storagev1.VolumeAttachmentSpec{
				Attacher: driver, NodeName: pick(w, "attached to", w.nodes...).Name, Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: &pv.Name},
			},
		})
	}
	return w
}

func (w *world) addNode(name string) {
	node := &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{v1.LabelHostname: name}}}
	if zone := pick(w, "zone", zones[0], zones[1], zones[0], zones[1], zones[2], ""); zone != "" {
		node.Labels[v1.LabelTopologyZone] = zone
		if !w.once(6, "other not in zone") {
			node.Labels[zoneOfOther] = zone
		}
	}
	for _, label := range [][2]string{{"disk", "fast"}, {v1.LabelTopologyRegion, "eu-west"}, {v1.LabelFailureDomainBetaZone, zones[0]}} {
		if w.once(4, label[0]) {
			node.Labels[label[0]] = label[1]
		}
	}
	if w.once(12, "no hostname") {
		delete(node.Labels, v1.LabelHostname)
	}
	if w.once(5, "tainted") {
		node.Spec.Taints = []v1.Taint{{Key: "dedicated", Value: "db", Effect: pick(w, "effect", v1.TaintEffectNoSchedule, v1.TaintEffectNoExecute, v1.TaintEffectPreferNoSchedule)}}
	}
	if w.once(8, "tainted twice") {
		node.Spec.Taints = append(node.Spec.Taints, v1.Taint{Key: "old", Effect: v1.TaintEffectNoSchedule})
	}
	if node.Spec.Unschedulable = w.once(10, "cordoned"); node.Spec.Unschedulable {
		node.Spec.Taints = append(node.Spec.Taints, v1.Taint{Key: v1.TaintNodeUnschedulable, Effect: v1.TaintEffectNoSchedule})
	}
	if !w.once(4, "old kubelet") {
		node.Status.DeclaredFeatures = []string{feature}
	}
	node.Status.Allocatable = v1.ResourceList{
		v1.ResourcePods:   *resource.NewQuantity(int64(pick(w, "places", 2, 4, 20, 20)), resource.DecimalSI),
		v1.ResourceCPU:    resource.MustParse(pick(w, "cpu", "1", "2", "4")),
		v1.ResourceMemory: resource.MustParse(pick(w, "memory", "1Gi", "4Gi")),
	}
	for _, name := range []v1.ResourceName{gpu, v1.ResourceEphemeralStorage} {
		if w.once(3, string(name)) {
			node.Status.Allocatable[name] = resource.MustParse("1")
		}
	}
	w.nodes = append(w.nodes, node)
	if w.once(10, "no CSINode") {
		return
	}
	csiNode := &storagev1.CSINode{ObjectMeta: metav1.ObjectMeta{Name: name}}
	if !w.once(6, "in-tree plugins") {
		csiNode.Annotations = map[string]string{v1.MigratedPluginsAnnotationKey: "kubernetes.io/aws-ebs,kubernetes.io/gce-pd"}
	}
	for _, each := range []string{driver, other} {
		if w.once(6, "without "+each) {
			continue
		}
		d := storagev1.CSINodeDriver{Name: each, NodeID: name}
		if w.once(2, "limit of "+each) {
			d.Allocatable = &storagev1.VolumeNodeResources{Count: new(int32(w.upTo(3, "limit")))}
		}
		csiNode.Spec.Drivers = append(csiNode.Spec.Drivers, d)
	}
	w.csiNodes = append(w.csiNodes, csiNode)
}

// addVolume adds a PersistentVolume that is bound to a claim of the same name.
func (w *world) addVolume(name string) {
	ns := pick(w, "namespace of volume", "a", "a", "b")
	pv := &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{}}}
	pv.Spec.CSI = &v1.CSIPersistentVolumeSource{Driver: pick(w, "driver", driver, driver, other), VolumeHandle: "h-" + name}
	pv.Spec.ClaimRef = &v1.ObjectReference{Namespace: ns, Name: name, UID: types.UID(name)}
	if w.once(4, "volume in zone") {
		pv.Spec.NodeAffinity = &v1.VolumeNodeAffinity{Required: &v1.NodeSelector{NodeSelectorTerms: []v1.NodeSelectorTerm{{
			MatchExpressions: []v1.NodeSelectorRequirement{{Key: v1.LabelTopologyZone, Operator: v1.NodeSelectorOpIn, Values: zones[:1]}},
		}}}}
	}
	if w.once(5, "volume with zone label") {
		pv.Labels[pick(w, "zone label", v1.LabelTopologyZone, v1.LabelFailureDomainBetaZone)] = pick(w, "zones", zones[0], zones[0]+"__"+zones[1], zones[2], zones[1]+"__")
	}
	if w.once(12, "volume with region label") {
		pv.Labels[pick(w, "region label", v1.LabelTopologyRegion, v1.LabelFailureDomainBetaRegion)] = pick(w, "region", "eu-west", "eu-east")
	}
	if w.once(8, "in-tree volume") {
		pv.Spec.CSI = nil
		pv.Spec.GCEPersistentDisk = &v1.GCEPersistentDiskVolumeSource{PDName: name}
		pv.Labels[v1.LabelTopologyZone] = pick(w, "its zone", zones[0], zones[0]+"__"+zones[1], "somewhere__else")
	}
	claim := &v1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: ns, Name: name, UID: types.UID(name), Annotations: map[string]string{"pv.kubernetes.io/bind-completed": "yes"}},
		Spec:       v1.PersistentVolumeClaimSpec{VolumeName: name, AccessModes: []v1.PersistentVolumeAccessMode{pick(w, "mode", v1.ReadWriteOnce, v1.ReadWriteOnce, v1.ReadWriteMany, v1.ReadWriteOncePod)}},
		Status:     v1.PersistentVolumeClaimStatus{Phase: v1.ClaimBound},
	}
	switch w.upTo(40, "claim is") {
	case 38:
		claim.DeletionTimestamp = new(metav1.Now())
	case 39:
		claim.Status.Phase = v1.ClaimLost
	case 40:
		claim.Spec.VolumeName = "gone"
	}
	w.volumes, w.claims = append(w.volumes, pv), append(w.claims, claim)
}

func (w *world) selector(label string) *metav1.LabelSelector {
	switch w.upTo(7, label) {
	case 0:
		return &metav1.LabelSelector{}
	case 1:
		return nil
	case 2:
		return &metav1.LabelSelector{MatchExpressions: []metav1.LabelSelectorRequirement{{Key: "app", Operator: metav1.LabelSelectorOpNotIn, Values: []string{"db"}}}}
	case 3, 4:
		return &metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}}
	}
	return &metav1.LabelSelector{MatchLabels: map[string]string{"app": "db"}}
}

func (w *world) key(label string) string {
	return pick(w, label, v1.LabelHostname, v1.LabelHostname, v1.LabelTopologyZone, v1.LabelTopologyZone, "disk")
}

func (w *world) terms(label string) []v1.PodAffinityTerm {
	terms := make([]v1.PodAffinityTerm, 1+w.upTo(5, label)/5)
	for i := range terms {
		terms[i] = v1.PodAffinityTerm{TopologyKey: w.key(label + " by"), LabelSelector: w.selector(label + " to")}
		switch w.upTo(5, label+" in") {
		case 0:
			terms[i].Namespaces = []string{"b"}
		case 1:
			terms[i].NamespaceSelector = &metav1.LabelSelector{MatchLabels: map[string]string{"team": "x"}}
		case 2:
			terms[i].NamespaceSelector = &metav1.LabelSelector{}
		}
	}
	return terms
}

func (w *world) addPod(name string) {
	ns := pick(w, "namespace", "a", "a", "b")
	pod := &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: ns, Name: name, UID: types.UID("uid-" + name), Labels: map[string]string{"app": pick(w, "app", "db", "web"), "version": pick(w, "version", "1", "2")}},
		Spec:       v1.PodSpec{NodeName: pick(w, "node", w.nodes...).Name, Containers: []v1.Container{w.container("main")}},
		Status:     v1.PodStatus{Phase: pick(w, "phase", v1.PodRunning, v1.PodRunning, v1.PodRunning, v1.PodRunning, v1.PodPending, v1.PodSucceeded, v1.PodFailed)},
	}
	spec := &pod.Spec
	if w.once(8, "unscheduled") {
		spec.NodeName, pod.Status.Phase = "", v1.PodPending
	}
	if w.once(4, "init container") {
		c := w.container("init")
		if w.once(2, "sidecar") {
			c.RestartPolicy = new(v1.ContainerRestartPolicyAlways)
		}
		spec.InitContainers = []v1.Container{c}
	}
	if w.once(6, "overhead") {
		spec.Overhead = v1.ResourceList{v1.ResourceCPU: resource.MustParse("500m")}
	}
	if w.once(6, "pod-level resources") {
		spec.Resources = &v1.ResourceRequirements{Requests: v1.ResourceList{v1.ResourceCPU: resource.MustParse(pick(w, "cpu of pod", "1", "3"))}}
	}
	if spec.NodeName != "" && w.once(6, "resized") {
		w.resize(pod)
	}
	if w.once(4, "priority") {
		spec.Priority = new(pick(w, "priority is", int32(10), 10, 20, -1))
		spec.PreemptionPolicy = new(pick(w, "preemption", v1.PreemptLowerPriority, v1.PreemptNever))
	}
	if w.once(4, "tolerates") {
		spec.Tolerations = []v1.Toleration{pick(w, "toleration",
			v1.Toleration{Operator: v1.TolerationOpExists},
			v1.Toleration{Key: "dedicated", Operator: v1.TolerationOpExists},
			v1.Toleration{Key: "dedicated", Value: "db"},
			v1.Toleration{Key: "dedicated", Value: "web"},
			v1.Toleration{Operator: v1.TolerationOpExists, Effect: v1.TaintEffectNoSchedule},
			v1.Toleration{Key: v1.TaintNodeUnschedulable, Operator: v1.TolerationOpExists})}
	}
	if w.once(8, "terminating") {
		pod.DeletionTimestamp = new(metav1.Now())
	}
	if w.once(12, "needs a feature") {
		spec.HostNetwork, spec.HostUsers = true, new(false)
	}
	w.constrain(pod)
	w.mount(pod)
	w.pods = append(w.pods, pod)
}

// resize makes the pod one that has other resources than it asks for now, which the
// kubelet shows in a condition.
func (w *world) resize(pod *v1.Pod) {
	has := v1.ResourceList{v1.ResourceCPU: resource.MustParse(pick(w, "cpu that it has", "500m", "1", "3"))}
	pod.Status.ContainerStatuses = []v1.ContainerStatus{{Name: "main", AllocatedResources: has, Resources: &v1.ResourceRequirements{Requests: has}}}
	if pod.Spec.Resources != nil {
		pod.Status.AllocatedResources, pod.Status.Resources = has, &v1.ResourceRequirements{Requests: has}
	}
	pod.Status.Conditions = []v1.PodCondition{pick(w, "resize is",
		v1.PodCondition{Type: v1.PodResizeInProgress, Status: v1.ConditionTrue},
		v1.PodCondition{Type: v1.PodResizePending, Status: v1.ConditionTrue, Reason: v1.PodReasonDeferred},
		v1.PodCondition{Type: v1.PodResizePending, Status: v1.ConditionTrue, Reason: v1.PodReasonInfeasible})}
}

func (w *world) container(name string) v1.Container {
	c := v1.Container{Name: name}
	if requests := (v1.ResourceList{}); w.once(2, "requests") {
		requests[v1.ResourceCPU] = resource.MustParse(pick(w, "cpu of "+name, "0", "500m", "1", "2"))
		if w.once(3, "memory of "+name) {
			requests[v1.ResourceMemory] = resource.MustParse("700Mi")
		}
		if w.once(6, "more of "+name) {
			requests[pick(w, "resource of "+name, gpu, v1.ResourceEphemeralStorage)] = resource.MustParse("1")
		}
		c.Resources.Requests = requests
	}
	if w.once(6, "port of "+name) {
		c.Ports = []v1.ContainerPort{{
			ContainerPort: 80, HostPort: pick(w, "port", int32(80), 80, 81), HostIP: pick(w, "address", "", "0.0.0.0", "10.0.0.1", "10.0.0.2"),
			Protocol: pick(w, "protocol", "", v1.ProtocolTCP, v1.ProtocolUDP),
		}}
	}
	return c
}

// constrain restricts where the pod may run.
func (w *world) constrain(pod *v1.Pod) {
	spec := &pod.Spec
	spec.Affinity = &v1.Affinity{}
	if w.once(8, "node selector") {
		spec.NodeSelector = map[string]string{"disk": "fast"}
	}
	if w.once(8, "node affinity") {
		term := v1.NodeSelectorTerm{MatchExpressions: []v1.NodeSelectorRequirement{{Key: v1.LabelTopologyZone, Operator: pick(w, "operator", v1.NodeSelectorOpIn, v1.NodeSelectorOpNotIn), Values: zones[:1]}}}
		named := v1.NodeSelectorTerm{MatchFields: []v1.NodeSelectorRequirement{{Key: metav1.ObjectNameField, Operator: v1.NodeSelectorOpIn, Values: []string{"n1"}}}}
		required := &v1.NodeSelector{NodeSelectorTerms: pick(w, "terms", []v1.NodeSelectorTerm{term}, []v1.NodeSelectorTerm{named}, []v1.NodeSelectorTerm{term, named})}
		spec.Affinity.NodeAffinity = &v1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: required}
	}
	if w.once(4, "anti-affinity") {
		spec.Affinity.PodAntiAffinity = &v1.PodAntiAffinity{RequiredDuringSchedulingIgnoredDuringExecution: w.terms("apart")}
	}
	if w.once(6, "affinity") {
		spec.Affinity.PodAffinity = &v1.PodAffinity{RequiredDuringSchedulingIgnoredDuringExecution: w.terms("near")}
	}
	for i := range w.upTo(5, "spread") - 3 {
		c := v1.TopologySpreadConstraint{
			MaxSkew: int32(1 + w.upTo(1, "skew")), TopologyKey: w.key(fmt.Sprintf("spread by %d", i)), LabelSelector: w.selector("spread over"),
			WhenUnsatisfiable: pick(w, "unsatisfiable", v1.DoNotSchedule, v1.DoNotSchedule, v1.ScheduleAnyway),
		}
		if w.once(3, "domains") {
			c.MinDomains = new(int32(1 + w.upTo(2, "min domains")))
		}
		if w.once(3, "affinity policy") {
			c.NodeAffinityPolicy = new(pick(w, "affinity is", v1.NodeInclusionPolicyHonor, v1.NodeInclusionPolicyIgnore))
		}
		if w.once(3, "taints policy") {
			c.NodeTaintsPolicy = new(pick(w, "taints are", v1.NodeInclusionPolicyHonor, v1.NodeInclusionPolicyIgnore))
		}
		if w.once(3, "label keys") {
			c.MatchLabelKeys = []string{"version", "absent"}
		}
		spec.TopologySpreadConstraints = append(spec.TopologySpreadConstraints, c)
	}
}

func (w *world) mount(pod *v1.Pod) {
	add := func(source v1.VolumeSource) {
		pod.Spec.Volumes = append(pod.Spec.Volumes, v1.Volume{Name: fmt.Sprintf("vol%d", len(pod.Spec.Volumes)), VolumeSource: source})
	}
	for _, claim := range w.claims {
		// Another pod's ephemeral volume goes when that pod does.
		if claim.Namespace == pod.Namespace && len(claim.OwnerReferences) == 0 && w.once(3, "uses "+claim.Name) {
			add(v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: claim.Name}})
		}
	}
	if w.once(8, "disk") {
		readOnly := w.once(2, "read-only")
		add(pick(w, "disk of",
			v1.VolumeSource{GCEPersistentDisk: &v1.GCEPersistentDiskVolumeSource{PDName: "shared", ReadOnly: readOnly}},
			v1.VolumeSource{AWSElasticBlockStore: &v1.AWSElasticBlockStoreVolumeSource{VolumeID: "vol-1", ReadOnly: readOnly}},
			v1.VolumeSource{ISCSI: &v1.ISCSIVolumeSource{IQN: "iqn.2001-04.com.example:shared", ReadOnly: readOnly}},
			v1.VolumeSource{RBD: &v1.RBDVolumeSource{CephMonitors: []string{pick(w, "monitor", "m1", "m2"), "m3"}[:1+w.upTo(1, "monitors")], RBDImage: "shared", ReadOnly: readOnly}}))
	}
	if w.once(8, "ephemeral") {
		add(v1.VolumeSource{Ephemeral: &v1.EphemeralVolumeSource{}})
		w.addEphemeral(pod, fmt.Sprintf("%s-vol%d", pod.Name, len(pod.Spec.Volumes)-1))
	}
}

// addEphemeral adds the claim of an ephemeral volume and, where the pod has a node,
// the volume, which is there only.
func (w *world) addEphemeral(pod *v1.Pod, name string) {
	claim := &v1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: pod.Namespace, Name: name, UID: types.UID(name),
			OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Pod", Name: pod.Name, UID: pod.UID, Controller: new(true)}},
		},
		Spec:   v1.PersistentVolumeClaimSpec{StorageClassName: new(boundless)},
		Status: v1.PersistentVolumeClaimStatus{Phase: v1.ClaimPending},
	}
	w.claims = append(w.claims, claim)
	if pod.Spec.NodeName == "" {
		if w.once(8, "claim of another") {
			claim.OwnerReferences[0].UID = "another"
		}
		if w.once(4, "is being made") {
			claim.Annotations = map[string]string{"volume.kubernetes.io/selected-node": pick(w, "made for", w.nodes...).Name}
		}
		return
	}
	pv := &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name}}
	pv.Spec.CSI = &v1.CSIPersistentVolumeSource{Driver: driver, VolumeHandle: "h-" + name}
	pv.Spec.ClaimRef = &v1.ObjectReference{Namespace: pod.Namespace, Name: name, UID: types.UID(name)}
	pv.Spec.NodeAffinity = &v1.VolumeNodeAffinity{Required: &v1.NodeSelector{NodeSelectorTerms: []v1.NodeSelectorTerm{{
		MatchExpressions: []v1.NodeSelectorRequirement{{Key: v1.LabelHostname, Operator: v1.NodeSelectorOpIn, Values: []string{pod.Spec.NodeName}}},
	}}}}
	w.volumes = append(w.volumes, pv)
	claim.Spec.VolumeName, claim.Spec.StorageClassName = name, new(driver)
	claim.Annotations, claim.Status.Phase = map[string]string{"pv.kubernetes.io/bind-completed": "yes"}, v1.ClaimBound
}

// successor is the pod that takes the place of one that leaves, with claims of its own
// for its ephemeral volumes. A pod without a node is its own successor.
func (w *world) successor(pod *v1.Pod) *v1.Pod {
	next := pod.DeepCopy()
	next.Spec.NodeName, next.DeletionTimestamp, next.Status = "", nil, v1.PodStatus{}
	if pod.Spec.NodeName == "" {
		return next
	}
	for _, vol := range pod.Spec.Volumes {
		for i, claim := range w.claims {
			if vol.Ephemeral != nil && claim.Name == pod.Name+"-"+vol.Name {
				w.claims[i] = claim.DeepCopy()
				w.claims[i].Spec.VolumeName, w.claims[i].Annotations, w.claims[i].Status.Phase = "", nil, v1.ClaimPending
			}
		}
	}
	return next
}

// cached is an object as it is in our caches.
func cached[T runtime.Object](object T) T {
	trimmed, err := kubecache.Trim(object.DeepCopyObject())
	if err != nil {
		panic(err)
	}
	return trimmed.(T)
}

// ours renders the world for package placement.
func (w *world) ours() *placement.Cluster {
	s := &placement.Static{
		ByName: map[string]*v1.Node{}, Spaces: map[string]*v1.Namespace{}, CSINodes: map[string]*storagev1.CSINode{}, CSIDrivers: map[string]*storagev1.CSIDriver{},
		Claims: map[types.NamespacedName]*v1.PersistentVolumeClaim{}, Volumes: map[string]*v1.PersistentVolume{},
		Attachments: map[string][]*storagev1.VolumeAttachment{}, Pods: map[string][]*v1.Pod{},
	}
	for _, node := range w.nodes {
		s.ByName[node.Name] = cached(node)
	}
	for _, ns := range w.namespaces {
		s.Spaces[ns.Name] = ns
	}
	for _, csiNode := range w.csiNodes {
		s.CSINodes[csiNode.Name] = csiNode
	}
	for _, d := range w.drivers {
		s.CSIDrivers[d.Name] = d
	}
	for _, claim := range w.claims {
		s.Claims[types.NamespacedName{Namespace: claim.Namespace, Name: claim.Name}] = claim
	}
	for _, pv := range w.volumes {
		s.Volumes[pv.Name] = pv
	}
	for _, va := range w.attachments {
		s.Attachments[va.Spec.NodeName] = append(s.Attachments[va.Spec.NodeName], va)
	}
	for _, pod := range w.pods {
		s.Pods[pod.Spec.NodeName] = append(s.Pods[pod.Spec.NodeName], cached(pod))
	}
	return placement.New(s)
}

// String renders what a failure needs to be understood.
func (w *world) String() string {
	var b strings.Builder
	show := func(kind string, objects []any) {
		for _, object := range objects {
			text, err := json.Marshal(object)
			if err != nil {
				text = []byte(err.Error())
			}
			fmt.Fprintln(&b, kind, string(text))
		}
	}
	show("node", anys(w.nodes))
	show("namespace", anys(w.namespaces))
	show("pod", anys(w.pods))
	show("claim", anys(w.claims))
	show("volume", anys(w.volumes))
	show("driver", anys(w.drivers))
	show("CSINode", anys(w.csiNodes))
	show("attachment", anys(w.attachments))
	return b.String()
}
