package model

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// A workload is a pod with a claim, together with its successors. The pods of a StatefulSet have the name of their
// workload, and those of a Deployment add a suffix to it.

func workloadOf(pod *v1.Pod) string {
	return cmp.Or(strings.TrimSuffix(pod.GenerateName, "-"), pod.Name)
}

// podOf returns the current pod of a workload, or nil.
func (w *world) podOf(workload string) *v1.Pod {
	if pod := w.pods[workload]; pod != nil {
		return pod
	}
	if pod := w.podOfDeployment(workload); pod != nil && workloadOf(pod) == workload {
		return pod
	}
	return nil
}

func (w *world) allWorkloads() []*v1.Pod { return slices.Concat(w.workloads, w.shareUsers) }

func (w *world) usesShare(workload string) bool {
	return slices.ContainsFunc(w.shareUsers, func(pod *v1.Pod) bool { return pod.Name == workload })
}

func newPodWithClaim(name, node, owner, claim string) *v1.Pod {
	pod := newPod(name, node, owner)
	setScheduled(pod)
	pod.Spec.Containers[0].VolumeMounts = []v1.VolumeMount{{Name: "data", MountPath: "/data"}}
	pod.Spec.Volumes = []v1.Volume{{Name: "data", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}}}
	return pod
}

// inNamespace puts the workloads that add adds into another namespace. Their names must be unique in the whole world.
func (w *world) inNamespace(name string, add func()) {
	if fakeapi.Get[v1.Namespace](w.api, "", name) == nil {
		w.api.Add(&v1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}})
	}

	w.workloadNamespace = name
	add()
	w.workloadNamespace = namespace
}

// addClaim adds a claim that is bound to a volume of its name. A ReadWriteMany volume is an NFS share.
func (w *world) addClaim(name, driver string, mode v1.PersistentVolumeAccessMode) {
	w.addBoundClaim(metav1.ObjectMeta{Namespace: w.workloadNamespace, Name: name, UID: types.UID("claim-" + name)}, name, driver, mode)
}

// addBoundClaim adds a claim, and a volume with the given name.
func (w *world) addBoundClaim(claim metav1.ObjectMeta, name, driver string, mode v1.PersistentVolumeAccessMode) {
	modes := []v1.PersistentVolumeAccessMode{mode}
	source := &v1.CSIPersistentVolumeSource{Driver: driver, VolumeHandle: name, VolumeAttributes: map[string]string{volume.ClusterParameter: "one"}}
	if mode == v1.ReadWriteMany {
		source.FSType = "nfs"
	}

	backing := v1.PersistentVolumeSource{CSI: source}
	if !slices.Contains(w.csiDrivers(), driver) && w.nfs != "" {
		driver = filesDriver
		backing = v1.PersistentVolumeSource{NFS: &v1.NFSVolumeSource{Server: nasServer, Path: "/" + name}}
	}
	w.api.Add(&v1.PersistentVolumeClaim{
		ObjectMeta: claim,
		Spec:       v1.PersistentVolumeClaimSpec{VolumeName: name, AccessModes: modes}, Status: v1.PersistentVolumeClaimStatus{Phase: v1.ClaimBound},
	}, &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: v1.PersistentVolumeSpec{
		StorageClassName: driver, AccessModes: modes, ClaimRef: &v1.ObjectReference{Namespace: claim.Namespace, Name: claim.Name, UID: claim.UID},
		PersistentVolumeSource: backing,
	}, Status: v1.PersistentVolumeStatus{Phase: v1.VolumeBound}})
}

// addWorkload adds a StatefulSet of one pod, with a claim and a volume of its name.
func (w *world) addWorkload(name, node, driver string) {
	w.addStatefulSet(name, driver, newPodWithClaim(name, node, "StatefulSet", name))
}

// claimTemplate is the name of the volumeClaimTemplate of each StatefulSet.
const claimTemplate = "data"

// addReplicas adds a StatefulSet with a pod on each of the nodes. Its name must begin with "db-".
func (w *world) addReplicas(set string, nodes ...string) {
	var pods []*v1.Pod
	for ordinal, node := range nodes {
		name := fmt.Sprint(set, "-", ordinal)
		pods = append(pods, newPodWithClaim(name, node, "StatefulSet", claimTemplate+"-"+name))
	}
	w.addStatefulSet(set, blockDriver, pods...)
}

func (w *world) addStatefulSet(name, driver string, pods ...*v1.Pod) {
	uid := types.UID("owner-" + name)
	w.api.Add(&appsv1.StatefulSet{
		ObjectMeta: metav1.ObjectMeta{Namespace: w.workloadNamespace, Name: name, UID: uid},
		Spec: appsv1.StatefulSetSpec{
			Replicas: new(int32(len(pods))), PodManagementPolicy: appsv1.OrderedReadyPodManagement,
			VolumeClaimTemplates: []v1.PersistentVolumeClaim{{ObjectMeta: metav1.ObjectMeta{Name: claimTemplate}}},
		},
	})
	for _, pod := range pods {
		pod.Namespace = w.workloadNamespace
		pod.OwnerReferences[0].Name, pod.OwnerReferences[0].UID = name, uid
		w.workloads = append(w.workloads, pod.DeepCopy())
		w.api.Add(pod)
		if !hasEphemeralVolume(pod) {
			claim := pod.Name
			if fromTemplate := claimTemplate + "-" + pod.Name; kube.ClaimNames(pod)["data"] == fromTemplate {
				claim = fromTemplate
			}
			w.addBoundClaim(metav1.ObjectMeta{Namespace: pod.Namespace, Name: claim, UID: types.UID("claim-" + claim)}, pod.Name, driver, v1.ReadWriteOnce)
		}
	}
}

// addShareUser adds a Deployment of one pod that mounts a ReadWriteMany claim of filesDriver. The first user of a
// claim creates it. The name must not begin with "db-".
func (w *world) addShareUser(name, node, claim string) {
	if fakeapi.Get[v1.PersistentVolumeClaim](w.api, w.workloadNamespace, claim) == nil {
		w.addClaim(claim, filesDriver, v1.ReadWriteMany)
	}
	w.shareUsers = append(w.shareUsers, w.addReplicaSet(name, node, claim))
}

// addShareReplicas adds a Deployment with a pod on each of the nodes, all on one ReadWriteMany claim of filesDriver.
// Each replica is a workload, whose name is that of the Deployment and a number. That must not begin with "db-".
func (w *world) addShareReplicas(name string, nodes ...string) {
	w.addClaim(name, filesDriver, v1.ReadWriteMany)

	var templates []*v1.Pod
	for i, node := range nodes {
		templates = append(templates, newPodWithClaim(fmt.Sprint(name, i), node, "ReplicaSet", name))
	}
	w.addReplicaSetOf(name, templates...)
	w.shareUsers = append(w.shareUsers, templates...)
}

// addDiskUser adds a Deployment of one pod with a ReadWriteOnce claim. Its name must begin with "db-".
func (w *world) addDiskUser(name, node string) {
	w.addClaim(name, blockDriver, v1.ReadWriteOnce)
	w.workloads = append(w.workloads, w.addReplicaSet(name, node, name))
}

// addFileUser adds a Deployment of one pod with a ReadWriteOnce claim on an NFS share. No attachment keeps Kubernetes
// from starting a second pod on it. The name must not begin with "db-".
func (w *world) addFileUser(name, node string) {
	w.addClaim(name, filesDriver, v1.ReadWriteOnce)
	if w.nfs == "" {
		fakeapi.Edit(w.api, "", name, func(pv *v1.PersistentVolume) { pv.Spec.CSI.FSType = "nfs" })
	}
	w.workloads = append(w.workloads, w.addReplicaSet(name, node, name))
}

// addReplicaSet adds a ReplicaSet with its pod, and returns the template for that pod's successors.
func (w *world) addReplicaSet(name, node, claim string) *v1.Pod {
	template := newPodWithClaim(name, node, "ReplicaSet", claim)
	w.addReplicaSetOf(name, template)
	return template
}

// addReplicaSetOf completes the templates, and adds a ReplicaSet with a pod for each.
func (w *world) addReplicaSetOf(name string, templates ...*v1.Pod) {
	uid := types.UID("owner-" + name)
	w.api.Add(&appsv1.ReplicaSet{
		ObjectMeta: metav1.ObjectMeta{Namespace: w.workloadNamespace, Name: name, UID: uid},
		Spec: appsv1.ReplicaSetSpec{
			Replicas: new(int32(len(templates))), Template: v1.PodTemplateSpec{Spec: v1.PodSpec{Volumes: templates[0].Spec.Volumes}},
		},
	})

	for _, template := range templates {
		template.Namespace = w.workloadNamespace
		template.GenerateName = template.Name + "-"
		template.OwnerReferences[0].Name = name
		template.OwnerReferences[0].UID = uid
		template.Spec.Tolerations = defaultTolerations()

		pod := template.DeepCopy()
		pod.Name += "-first"
		w.api.Add(pod)
	}
	w.readChanges()
}

// defaultTolerations are those that the API server adds to a pod.
func defaultTolerations() (tolerations []v1.Toleration) {
	for _, key := range []string{v1.TaintNodeNotReady, v1.TaintNodeUnreachable} {
		tolerations = append(tolerations, v1.Toleration{
			Key: key, Operator: v1.TolerationOpExists, Effect: v1.TaintEffectNoExecute, TolerationSeconds: new(int64(seconds(defaultToleration))),
		})
	}
	return tolerations
}

// hasOwnTolerations disregards tolerationSeconds, which ha-sidecar changes.
func hasOwnTolerations(pod *v1.Pod) bool {
	isSame := func(a, b v1.Toleration) bool { return a.MatchToleration(&b) }
	return len(pod.Spec.Tolerations) > 0 && !slices.EqualFunc(pod.Spec.Tolerations, defaultTolerations(), isSame)
}

// restartNAS makes all mounts of ReadWriteMany claims stale. The mount of a new pod works, on any node.
func (w *world) restartNAS() {
	w.logf("the NAS restarts")
	for _, pod := range w.shareUsers {
		for _, m := range w.writersOf(pod.Name) {
			m.broken.Insert(pod.Name)
		}
	}
}
