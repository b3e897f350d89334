package kubecache

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/test/kit/podhealth"
)

// needed returns a pod with the fields that the controllers read.
func needed() *v1.Pod {
	controller := true
	grace := int64(30)
	mounts := []v1.VolumeMount{{Name: "data", MountPath: "/data", ReadOnly: true}, {Name: "scratch", MountPath: "/tmp"}}
	devices := []v1.VolumeDevice{{Name: "raw", DevicePath: "/dev/raw"}}
	return &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "a", Name: "b", UID: "uid", ResourceVersion: "7", Labels: map[string]string{"app": "db"},
			Annotations:     map[string]string{"ha-sidecar.io/failover": "disabled", v1.MirrorPodAnnotationKey: "x"},
			OwnerReferences: []metav1.OwnerReference{{Kind: "StatefulSet", Name: "db", UID: "owner", Controller: &controller}},
			Finalizers:      []string{"f"}, DeletionGracePeriodSeconds: &grace,
		},
		Spec: v1.PodSpec{
			NodeName: "n1", ServiceAccountName: "sa", RestartPolicy: v1.RestartPolicyAlways, SchedulerName: "s", HostNetwork: true,
			NodeSelector: map[string]string{"zone": "a"}, Affinity: &v1.Affinity{}, Tolerations: []v1.Toleration{{Key: "k"}},
			TerminationGracePeriodSeconds: &grace,
			Volumes: []v1.Volume{
				{Name: "data", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "c", ReadOnly: true}}},
				{Name: "scratch", VolumeSource: v1.VolumeSource{Ephemeral: &v1.EphemeralVolumeSource{}}},
				{Name: "raw", VolumeSource: v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{Path: "/x"}}},
			},
			Containers:     []v1.Container{{Name: "c", VolumeMounts: mounts, VolumeDevices: devices}},
			InitContainers: []v1.Container{{Name: "i", VolumeMounts: mounts}},
			EphemeralContainers: []v1.EphemeralContainer{{EphemeralContainerCommon: v1.EphemeralContainerCommon{
				Name: "debug", VolumeMounts: mounts, VolumeDevices: devices,
			}}},
		},
		Status: v1.PodStatus{
			Phase: v1.PodPending, PodIP: "1.2.3.4", NominatedNodeName: "n2",
			Conditions:     []v1.PodCondition{{Type: v1.PodReadyToStartContainers, Status: v1.ConditionTrue}},
			VolumeStatuses: []v1.PodVolumeStatus{podhealth.Entry("data", time.Time{}, v1.VolumeHealthCondition{Status: v1.VolumeHealthInaccessible})},
			ContainerStatuses: []v1.ContainerStatus{{
				Name: "c", Ready: true, State: v1.ContainerState{Running: &v1.ContainerStateRunning{}},
			}},
		},
	}
}

func trimmed(t *testing.T, obj any) any {
	t.Helper()
	out, err := Trim(obj)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func TestTrimKeepsWhatIsNeeded(t *testing.T) {
	if diff := cmp.Diff(needed(), trimmed(t, needed())); diff != "" {
		t.Errorf("Trim() dropped needed fields (-want +got):\n%s", diff)
	}
}

func TestTrimKeepsTheTimeOfTheMountWithAHealthReport(t *testing.T) {
	pod := needed()
	pod.Status.Phase = v1.PodRunning
	if got := trimmed(t, pod).(*v1.Pod).Status.Conditions; len(got) != 1 {
		t.Errorf("conditions %v, want PodReadyToStartContainers", got)
	}
}

func TestTrimmedPodIsStillUnschedulable(t *testing.T) {
	for name, tc := range map[string]struct {
		node, reason string
		want         bool
	}{
		"no node fits": {"", v1.PodReasonUnschedulable, true},
		"gated":        {"", v1.PodReasonSchedulingGated, false},
		"bound since":  {"n1", v1.PodReasonUnschedulable, false},
	} {
		pod := needed()
		pod.Spec.NodeName = tc.node
		pod.Status.Conditions = []v1.PodCondition{{Type: v1.PodScheduled, Status: v1.ConditionFalse, Reason: tc.reason}}
		cached, err := NewTransform()(pod)
		if err != nil {
			t.Fatal(err)
		}
		if got := kube.Unschedulable(cached.(*v1.Pod)); got != tc.want {
			t.Errorf("%s: unschedulable %v, want %v", name, got, tc.want)
		}
	}
}

func TestTrimKeepsOfAStatefulSetOnlyWhatShowsAMissingPod(t *testing.T) {
	claim := v1.Volume{Name: "config", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "config"}}}
	want := &appsv1.StatefulSet{
		ObjectMeta: metav1.ObjectMeta{Name: "db", Annotations: map[string]string{"ha-sidecar.io/failover": "disabled"}},
		Spec: appsv1.StatefulSetSpec{
			Template:             v1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": "db"}}, Spec: v1.PodSpec{Volumes: []v1.Volume{claim}}},
			VolumeClaimTemplates: []v1.PersistentVolumeClaim{{ObjectMeta: metav1.ObjectMeta{Name: "data"}}},
		},
		Status: appsv1.StatefulSetStatus{Replicas: 3, ReadyReplicas: 2},
	}

	set := want.DeepCopy()
	set.Spec.Template.Spec.Containers = needed().Spec.Containers
	set.Spec.Template.Spec.Volumes = append(set.Spec.Template.Spec.Volumes, v1.Volume{Name: "tmp"})
	set.Spec.VolumeClaimTemplates[0].Spec.StorageClassName = new("fast")
	set.Status.CurrentRevision = "db-1"
	if diff := cmp.Diff(want, trimmed(t, set)); diff != "" {
		t.Errorf("Trim() of a StatefulSet (-want +got):\n%s", diff)
	}
}

func TestTrimDropsTheRest(t *testing.T) {
	pod := needed()
	pod.ManagedFields = []metav1.ManagedFieldsEntry{{Manager: "kubelet"}}
	pod.Annotations[v1.LastAppliedConfigAnnotation] = "{}"
	pod.Spec.ImagePullSecrets = []v1.LocalObjectReference{{Name: "s"}}
	pod.Spec.HostAliases = []v1.HostAlias{{IP: "1.1.1.1"}}
	pod.Spec.DNSConfig = &v1.PodDNSConfig{}
	pod.Spec.Volumes = append(pod.Spec.Volumes, v1.Volume{Name: "token", VolumeSource: v1.VolumeSource{Projected: &v1.ProjectedVolumeSource{}}})
	pod.Spec.Containers[0].VolumeMounts = append(pod.Spec.Containers[0].VolumeMounts, v1.VolumeMount{Name: "token"})
	pod.Status.Conditions = append(pod.Status.Conditions, v1.PodCondition{Type: v1.PodInitialized})
	// Environments may hold secrets.
	env := []v1.EnvVar{{Name: "PASSWORD", Value: "secret"}}
	for _, c := range []*v1.Container{&pod.Spec.Containers[0], &pod.Spec.InitContainers[0]} {
		c.Env, c.Image, c.Args, c.LivenessProbe = env, "i", []string{"a"}, &v1.Probe{}
	}
	pod.Spec.EphemeralContainers[0].Env = env
	pod.Spec.EphemeralContainers[0].Image = "i"
	pod.Status.ContainerStatuses[0].ImageID = "sha256:x"
	pod.Status.InitContainerStatuses = []v1.ContainerStatus{{Name: "i"}}
	pod.Status.EphemeralContainerStatuses = []v1.ContainerStatus{{Name: "debug"}}
	want := needed()
	if diff := cmp.Diff(want, trimmed(t, pod)); diff != "" {
		t.Errorf("Trim() kept unused fields (-want +got):\n%s", diff)
	}

	node := &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n", Labels: map[string]string{"zone": "a"}, ManagedFields: []metav1.ManagedFieldsEntry{{}}}}
	node.Spec.Taints = []v1.Taint{{Key: "k"}}
	node.Status.Images = []v1.ContainerImage{{Names: []string{"i"}}}
	node.Status.VolumesInUse = []v1.UniqueVolumeName{"v"}
	node.Status.VolumesAttached = []v1.AttachedVolume{{Name: "v"}}
	node.Status.NodeInfo.BootID = "boot"
	want2 := node.DeepCopy()
	want2.ManagedFields, want2.Status.Images = nil, nil
	if diff := cmp.Diff(want2, trimmed(t, node)); diff != "" {
		t.Errorf("Trim() of a node (-want +got):\n%s", diff)
	}
}

func TestTrimAttachmentAndTombstone(t *testing.T) {
	va := &storagev1.VolumeAttachment{
		ObjectMeta: metav1.ObjectMeta{
			Name: "va", ManagedFields: []metav1.ManagedFieldsEntry{{}}, Finalizers: []string{"external-attacher/d"},
			Annotations: map[string]string{"csi.alpha.kubernetes.io/node-id": "n", "ha-sidecar.io/fenced": "{}"},
		},
		Spec:   storagev1.VolumeAttachmentSpec{Attacher: "d", NodeName: "n"},
		Status: storagev1.VolumeAttachmentStatus{Attached: true, AttachmentMetadata: map[string]string{"a": "b"}},
	}
	want := va.DeepCopy()
	want.ManagedFields = nil
	if diff := cmp.Diff(want, trimmed(t, va)); diff != "" {
		t.Errorf("Trim() of a VolumeAttachment (-want +got):\n%s", diff)
	}
	tombstone := cache.DeletedFinalStateUnknown{Key: "a/b", Obj: needed()}
	if diff := cmp.Diff(tombstone, trimmed(t, tombstone)); diff != "" {
		t.Errorf("Trim() of a tombstone (-want +got):\n%s", diff)
	}
}

func TestTrimKeepsSinceWhenAPodWaitsToStart(t *testing.T) {
	conditions := []v1.PodCondition{{Type: v1.PodScheduled, Status: v1.ConditionTrue}, {Type: v1.PodReadyToStartContainers, Status: v1.ConditionFalse}}
	for phase, want := range map[v1.PodPhase][]v1.PodCondition{v1.PodPending: conditions, v1.PodRunning: conditions[1:]} {
		pod := &v1.Pod{Spec: v1.PodSpec{NodeName: "n1"}, Status: v1.PodStatus{Phase: phase, Conditions: append([]v1.PodCondition(nil), conditions...)}}
		if trimPod(pod); !cmp.Equal(pod.Status.Conditions, want) {
			t.Errorf("a pod that is %s keeps %v", phase, pod.Status.Conditions)
		}
	}
}

func TestTrimKeepsWhatMakesAPodNeedAFeatureOfItsNode(t *testing.T) {
	for name, change := range map[string]func(*v1.PodSpec){
		"options of a bind mount": func(s *v1.PodSpec) {
			s.Containers[0].VolumeMounts = []v1.VolumeMount{{Name: "token", BindMountOptions: []string{"noexec"}}}
		},
		"a kind of certificate": func(s *v1.PodSpec) {
			s.Volumes[0].Projected.Sources = []v1.VolumeProjection{{PodCertificate: &v1.PodCertificateProjection{KeyType: "MLDSA44"}}}
		},
		"a rule that restarts all containers": func(s *v1.PodSpec) {
			s.Containers[0].RestartPolicyRules = []v1.ContainerRestartRule{{Action: v1.ContainerRestartRuleActionRestartAllContainers}}
		},
	} {
		pod := &v1.Pod{Spec: v1.PodSpec{
			Containers: []v1.Container{{Name: "c"}},
			Volumes:    []v1.Volume{{Name: "token", VolumeSource: v1.VolumeSource{Projected: &v1.ProjectedVolumeSource{}}}},
		}}
		change(&pod.Spec)
		if !needsNodeFeatures(trimmed(t, pod).(*v1.Pod)) {
			t.Errorf("%s: the cached pod needs no feature", name)
		}
	}
}
