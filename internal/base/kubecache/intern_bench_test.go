package kubecache

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"runtime"
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"
)

// BenchmarkCacheHeap measures the heap of the informers' stores with and without the interner. Objects
// arrive sorted, as from a list, or shuffled, as from a watch that has run for long.
func BenchmarkCacheHeap(b *testing.B) {
	for _, percentWithClaims := range []int{5, 30} {
		objects := variedCluster(percentWithClaims)
		for _, order := range []string{"sorted", "shuffled"} {
			if order == "shuffled" {
				rand.New(rand.NewPCG(1, 2)).Shuffle(len(objects), func(i, j int) { objects[i], objects[j] = objects[j], objects[i] })
			}
			b.Run(fmt.Sprintf("claims=%d%%/%s", percentWithClaims, order), func(b *testing.B) {
				for b.Loop() {
					trimmed, interned := cacheHeap(b, objects, Trim), cacheHeap(b, objects, NewTransform())
					b.ReportMetric(float64(len(objects)), "objects")
					b.ReportMetric(trimmed, "trimmed-MiB")
					b.ReportMetric(interned, "interned-MiB")
					b.ReportMetric(100*(1-interned/trimmed), "%saved")
				}
			})
		}
	}
}

type wireObject interface {
	metav1.Object
	Marshal() ([]byte, error)
	Unmarshal([]byte) error
}

// cacheHeap returns the MiB that the objects take in a store. They pass through protobuf, so that
// they share nothing by themselves.
func cacheHeap(b *testing.B, objects []wireObject, transform cache.TransformFunc) float64 {
	before := liveHeap()
	store := cache.NewIndexer(cache.MetaNamespaceKeyFunc, cache.Indexers{cache.NamespaceIndex: cache.MetaNamespaceIndexFunc})
	for _, obj := range objects {
		wire, errMarshal := obj.Marshal()
		decoded := reflect.New(reflect.TypeOf(obj).Elem()).Interface().(wireObject)
		errUnmarshal := decoded.Unmarshal(wire)
		cached, errTransform := transform(decoded)
		if err := errors.Join(errMarshal, errUnmarshal, errTransform, store.Add(cached)); err != nil {
			b.Fatal(err)
		}
	}
	defer runtime.KeepAlive([]any{store, transform, objects})
	return liveHeap() - before
}

func liveHeap() float64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return float64(stats.HeapAlloc) / (1 << 20)
}

// generator makes objects that differ as those of a shared cluster do.
type generator struct{ *rand.Rand }

const variedNodes = 300

// variedCluster has 2,500 workloads, each with its own labels, images, environment and requests.
// Half have one pod, and four have one on each node.
func variedCluster(percentWithClaims int) []wireObject {
	g := generator{rand.New(rand.NewPCG(3, 4))}
	var nodes, pods, claims, volumes, attachments []wireObject
	for i := range variedNodes {
		nodes = append(nodes, g.node(i))
	}
	for i := range 2500 {
		template, replicas := g.workload(fmt.Sprint("team-", i/15)), []int{1, 1, 1, 1, 1, 2, 2, 3, 3, 4 + g.IntN(12)}[g.IntN(10)]
		stateful := g.IntN(100) < percentWithClaims
		if i%625 == 0 {
			replicas, stateful = variedNodes, false
		}
		for range replicas {
			pod := g.pod(template)
			pods = append(pods, pod)
			if stateful {
				claim, pv, va := g.volume(pod)
				claims, volumes, attachments = append(claims, claim), append(volumes, pv), append(attachments, va)
			}
		}
	}
	return slices.Concat(nodes, pods, claims, volumes, attachments)
}

func (g generator) word(n int) string {
	letters := make([]byte, n)
	for i := range letters {
		letters[i] = byte('a' + g.IntN(26))
	}
	return string(letters)
}

func (g generator) time() metav1.Time { return metav1.NewTime(time.Unix(1.7e9+g.Int64N(1e7), 0)) }

func (g generator) meta(namespace, name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: namespace, Name: name, UID: types.UID(g.word(36)), ResourceVersion: g.word(9), CreationTimestamp: g.time()}
}

func (g generator) resources() v1.ResourceList {
	return v1.ResourceList{
		v1.ResourceCPU:    resource.MustParse(fmt.Sprintf("%dm", 10+10*g.IntN(100))),
		v1.ResourceMemory: resource.MustParse(fmt.Sprintf("%dMi", 32+32*g.IntN(64))),
	}
}

func variedNodeName(i int) string { return fmt.Sprintf("ip-10-0-%d-%d.ec2.internal", i/50, i) }

func (g generator) node(i int) *v1.Node {
	node := &v1.Node{ObjectMeta: g.meta("", variedNodeName(i))}
	node.Labels = map[string]string{
		v1.LabelHostname: node.Name, v1.LabelOSStable: "linux", v1.LabelArchStable: "amd64",
		v1.LabelTopologyZone: fmt.Sprint("zone-", i%3), v1.LabelInstanceTypeStable: fmt.Sprint("type-", i%12),
	}
	node.Spec.ProviderID = g.word(40)
	node.Status.Capacity, node.Status.Allocatable = g.resources(), g.resources()
	node.Status.NodeInfo = v1.NodeSystemInfo{MachineID: g.word(32), SystemUUID: g.word(36), BootID: g.word(36), KubeletVersion: "v1.37.2"}
	for _, kind := range []v1.NodeConditionType{v1.NodeMemoryPressure, v1.NodeDiskPressure, v1.NodePIDPressure, v1.NodeReady} {
		node.Status.Conditions = append(node.Status.Conditions, v1.NodeCondition{Type: kind, Reason: "Kubelet" + string(kind), LastHeartbeatTime: g.time()})
	}
	return node
}

func (g generator) workload(namespace string) *v1.Pod {
	name := g.word(6 + g.IntN(14))
	pod := &v1.Pod{ObjectMeta: metav1.ObjectMeta{
		Namespace: namespace, GenerateName: name + "-" + g.word(10) + "-", Annotations: map[string]string{},
		Labels:          map[string]string{"app.kubernetes.io/name": name, "pod-template-hash": g.word(10)},
		OwnerReferences: []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: name + g.word(11), UID: types.UID(g.word(36)), Controller: new(true)}},
	}}
	for range g.IntN(7) {
		pod.Labels[fmt.Sprint("example.com/label-", g.IntN(40))] = g.word(10)
	}
	for range g.IntN(4) {
		pod.Annotations[fmt.Sprint("example.com/annotation-", g.IntN(40))] = g.word(5 + g.IntN(60))
	}
	pod.Spec = v1.PodSpec{
		ServiceAccountName: name, DeprecatedServiceAccount: name, RestartPolicy: v1.RestartPolicyAlways, DNSPolicy: v1.DNSClusterFirst,
		SchedulerName: v1.DefaultSchedulerName, TerminationGracePeriodSeconds: new(int64(30)), EnableServiceLinks: new(true), Priority: new(int32(0)),
		SecurityContext: &v1.PodSecurityContext{},
	}
	for _, key := range []string{v1.TaintNodeNotReady, v1.TaintNodeUnreachable} {
		pod.Spec.Tolerations = append(pod.Spec.Tolerations, v1.Toleration{Key: key, Operator: v1.TolerationOpExists, Effect: v1.TaintEffectNoExecute, TolerationSeconds: new(int64(300))})
	}
	if g.IntN(3) == 0 {
		pod.Spec.SecurityContext.RunAsUser, pod.Spec.NodeSelector = new(g.Int64N(60000)), map[string]string{"pool": g.word(6)}
	}
	var mounts []v1.VolumeMount
	for range g.IntN(4) {
		mounts = append(mounts, v1.VolumeMount{Name: g.word(8), MountPath: "/etc/" + g.word(10)})
		pod.Spec.Volumes = append(pod.Spec.Volumes, v1.Volume{Name: mounts[len(mounts)-1].Name, VolumeSource: v1.VolumeSource{Secret: &v1.SecretVolumeSource{SecretName: g.word(16)}}})
	}
	for range []int{1, 1, 1, 2, 3}[g.IntN(5)] {
		c := v1.Container{Name: g.word(8), Image: g.word(50), VolumeMounts: mounts, Resources: v1.ResourceRequirements{Requests: g.resources(), Limits: g.resources()}}
		for range g.IntN(15) {
			c.Env = append(c.Env, v1.EnvVar{Name: g.word(12), Value: g.word(24)})
		}
		pod.Spec.Containers = append(pod.Spec.Containers, c)
	}
	return pod
}

func (g generator) pod(template *v1.Pod) *v1.Pod {
	pod, own := template.DeepCopy(), g.meta(template.Namespace, template.GenerateName+g.word(5))
	pod.Name, pod.UID, pod.ResourceVersion, pod.CreationTimestamp = own.Name, own.UID, own.ResourceVersion, own.CreationTimestamp
	node, ip := g.IntN(variedNodes), g.word(12)
	host := fmt.Sprintf("10.0.%d.%d", node/50, node)
	pod.Spec.NodeName, pod.Annotations["cni.projectcalico.org/podIP"] = variedNodeName(node), ip+"/32"
	pod.Status = v1.PodStatus{
		Phase: v1.PodRunning, QOSClass: v1.PodQOSBurstable, PodIP: ip, PodIPs: []v1.PodIP{{IP: ip}}, HostIP: host, HostIPs: []v1.HostIP{{IP: host}},
		Conditions: []v1.PodCondition{{Type: v1.PodReady, Status: v1.ConditionTrue, LastTransitionTime: g.time()}},
	}
	for i := range pod.Spec.Containers {
		pod.Status.ContainerStatuses = append(pod.Status.ContainerStatuses, v1.ContainerStatus{
			Name: pod.Spec.Containers[i].Name, ContainerID: g.word(77), Ready: true, Started: new(true),
			State: v1.ContainerState{Running: &v1.ContainerStateRunning{StartedAt: g.time()}},
		})
	}
	return pod
}

// volume gives the pod a claim of one of six classes.
func (g generator) volume(pod *v1.Pod) (*v1.PersistentVolumeClaim, *v1.PersistentVolume, *storagev1.VolumeAttachment) {
	const driver = "csi.example.com"
	class, modes := fmt.Sprint("class-", g.IntN(6)), []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce}
	size := v1.ResourceList{v1.ResourceStorage: resource.MustParse(fmt.Sprintf("%dGi", 1+g.IntN(100)))}
	claim, pv := &v1.PersistentVolumeClaim{ObjectMeta: g.meta(pod.Namespace, "data-"+pod.Name)}, &v1.PersistentVolume{ObjectMeta: g.meta("", "pvc-"+g.word(36))}
	pod.Spec.Volumes = append(pod.Spec.Volumes, v1.Volume{Name: "data", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: claim.Name}}})
	claim.Labels, claim.Finalizers = pod.Labels, []string{"kubernetes.io/pvc-protection"}
	claim.Annotations = map[string]string{
		"pv.kubernetes.io/bind-completed": "yes", "pv.kubernetes.io/bound-by-controller": "yes",
		"volume.kubernetes.io/storage-provisioner": driver, "volume.kubernetes.io/selected-node": pod.Spec.NodeName,
	}
	claim.Spec = v1.PersistentVolumeClaimSpec{AccessModes: modes, StorageClassName: &class, VolumeName: pv.Name, Resources: v1.VolumeResourceRequirements{Requests: size}}
	claim.Status = v1.PersistentVolumeClaimStatus{Phase: v1.ClaimBound, AccessModes: modes, Capacity: size}
	pv.Annotations, pv.Finalizers = map[string]string{"pv.kubernetes.io/provisioned-by": driver}, []string{"kubernetes.io/pv-protection", "external-attacher/csi-example-com"}
	pv.Spec = v1.PersistentVolumeSpec{
		AccessModes: modes, Capacity: size, StorageClassName: class, PersistentVolumeReclaimPolicy: v1.PersistentVolumeReclaimDelete,
		ClaimRef: &v1.ObjectReference{Kind: "PersistentVolumeClaim", APIVersion: "v1", Namespace: claim.Namespace, Name: claim.Name, UID: claim.UID},
		PersistentVolumeSource: v1.PersistentVolumeSource{CSI: &v1.CSIPersistentVolumeSource{
			Driver: driver, VolumeHandle: g.word(40), FSType: "ext4", VolumeAttributes: map[string]string{"pool": class, "imageName": g.word(44)},
		}},
	}
	va := &storagev1.VolumeAttachment{ObjectMeta: g.meta("", "csi-"+g.word(64))}
	va.Finalizers = []string{"external-attacher/csi-example-com"}
	va.Annotations = map[string]string{"csi.alpha.kubernetes.io/node-id": pod.Spec.NodeName, "ha-sidecar.io/volume-handle": pv.Spec.CSI.VolumeHandle}
	va.Spec = storagev1.VolumeAttachmentSpec{Attacher: driver, NodeName: pod.Spec.NodeName, Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: &pv.Name}}
	va.Status = storagev1.VolumeAttachmentStatus{Attached: true, AttachmentMetadata: map[string]string{"devicePath": "/dev/" + g.word(5)}}
	return claim, pv, va
}
