//go:build integration && real

package real

import (
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

const (
	// kubeletDownFor is about two minutes more than Kubernetes needs to start a second writer.
	kubeletDownFor = 8 * time.Minute
	// defaultToleration is how long Kubernetes lets a pod tolerate a node that is unreachable.
	defaultToleration = 300 * time.Second
	// oldTolerations is the annotation in which ha-sidecar keeps the seconds that it has removed.
	oldTolerations = "tolerations.ha-sidecar.io/" + volume.ClusterName

	// ownFileScript appends the time to a file that is named after the pod, once a second.
	ownFileScript = `trap exit TERM
while :; do
  date +%s | dd of=/data/$POD_UID oflag=append conv=notrunc,fsync status=none
  sleep 1 & wait
done`
)

// The driver has no attachments, like one for NFS, so nothing keeps a ReadWriteOnce volume to one node. There is no
// fence. All timers and tolerations of Kubernetes and of ha-sidecar have their defaults.
func TestDeploymentHasOneWriterWhileItsKubeletIsStopped(t *testing.T) {
	t.Parallel()
	r := rig.StartTest(rig.Context(t, timeout), t, rig.Config{
		Real: true, ClusterMode: true, TwoDrivers: true, WithoutIPMI: true, VendorNode: leaderNode, Dir: rig.TempDir(t), Nodes: 3, Replicas: 2,
		FeatureGates: "CSIVolumeHealth=false", Values: append(rig.ReplicasAvoid(home), "failover.mode=enforce"),
	})
	c := cluster{r, t, rig.Context(t, 2*timeout+kubeletDownFor)}
	c.must(c.InstallCluster(c.ctx, nil))

	kept := c.startOnShare("kept", nil)
	unsafe := c.startOnShare("unsafe", map[string]string{volume.AnnotationAllowUnsafe: "true"})

	stopped := time.Now()
	reached := func(step string) { t.Logf("%5.1f s  %s", time.Since(stopped).Seconds(), step) }
	c.must(c.Machine(home).KillKubelet(c.ctx))
	c.await(home+" is Unknown", func() bool { return nodestate.Reported(c.Node(home)).Unknown() })
	reached("Ready is Unknown")

	kept.awaitSecondsRemoved()
	reached("the pod tolerates its node without a limit")
	c.awaitEvent(kept.first.Name, "EvictionPrevented", "")

	kept.wantOtherPatchesDenied()

	c.replaceLeader()
	reached("another replica leads")
	if time.Since(stopped) > defaultToleration {
		t.Fatal("the leader has changed too late to show anything")
	}

	c.await("the twin has two writers", func() bool { return unsafe.hasTwoWriters() })
	reached("Kubernetes has started a second writer of the twin")

	c.await("the kubelet has been down for "+kubeletDownFor.String(), func() bool {
		return kept.lastWrite().After(stopped.Add(kubeletDownFor))
	})
	kept.wantSecondsNeverBack()

	c.must(c.Machine(home).StartKubelet(c.ctx))
	reached("the kubelet starts")
	kept.awaitSecondsBack()
	reached("the pod has its tolerations back")
	c.awaitEvent(kept.first.Name, "EvictionAllowed", "")
	kept.wantRunsOn()

	t.Log("The kubelet stops again. A return to observe and an uninstall each put the seconds back.")
	c.awaitRelease()
	stopped = time.Now()
	c.must(c.Machine(home).KillKubelet(c.ctx))
	kept.awaitSecondsRemoved()
	reached("the pod tolerates its node without a limit")

	c.must(c.ChangeClusterValue(c.ctx, "failover.mode=observe"))
	kept.awaitSecondsBack()
	reached("observe has put the seconds back")

	c.must(c.ChangeClusterValue(c.ctx, "failover.mode=enforce"))
	kept.awaitSecondsRemoved()
	reached("enforce has removed them again")

	c.must(c.Uninstall(c.ctx))
	c.await("no replica runs", func() bool {
		return !slices.ContainsFunc(c.ReplicaPods(), func(pod *v1.Pod) bool { return pod.Labels["app.kubernetes.io/name"] == "ha-sidecar" })
	})
	kept.awaitSecondsBack()
	reached("the uninstall has put them back")

	c.must(c.Machine(home).StartKubelet(c.ctx))
	kept.wantRunsOn()
}

// replaceLeader deletes the leader's pod, and waits until another replica has renewed the Lease.
func (c cluster) replaceLeader() {
	c.t.Helper()
	old, err := c.AwaitLeaderPod(c.ctx)
	c.must(err)
	c.must(c.Client.CoreV1().Pods(old.Namespace).Delete(c.ctx, old.Name, metav1.DeleteOptions{}))

	c.await("another replica leads", func() bool {
		leader := c.LeaderPod(c.ctx)
		return leader != nil && leader.UID != old.UID
	})
	c.must(c.AwaitLeaderRenewal(c.ctx))
}

// shareWriter is a Deployment of one pod, with a ReadWriteOnce claim of the same name that every node can mount.
type shareWriter struct {
	cluster
	name string
	// first is the first pod, as it was before any fault.
	first *v1.Pod
}

// startOnShare starts a shareWriter, and waits until it writes on home.
func (c cluster) startOnShare(name string, annotations map[string]string) *shareWriter {
	c.t.Helper()
	_, err := c.NewClass(c.ctx, name, func(class *storagev1.StorageClass) {
		class.Provisioner = rig.SecondDriver
		class.Parameters = map[string]string{state.StorageParameter: state.StorageDirectory}
	})
	c.must(err)
	c.must(c.ExportAt(c.ctx, rig.SecondDriver, c.newVolume(name, name)))

	labels := map[string]string{"app": name}
	template := v1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labels, Annotations: annotations}, Spec: writerPod(name, home)}
	template.Spec.Containers[0].Command = []string{"sh", "-c", ownFileScript}
	_, err = c.Client.AppsV1().Deployments(rig.Namespace).Create(c.ctx, &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: appsv1.DeploymentSpec{
			Selector: &metav1.LabelSelector{MatchLabels: labels}, Template: template,
			Strategy: appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType},
		},
	}, metav1.CreateOptions{})
	c.must(err)

	w := &shareWriter{cluster: c, name: name}
	c.await(name+" runs", func() bool { return len(c.ReadyPods(rig.Namespace, labels)) > 0 })
	w.first = c.ReadyPods(rig.Namespace, labels)[0]
	if w.first.Spec.NodeName != home || countLimited(w.first) != 2 {
		c.t.Fatalf("%s is on %s with the tolerations %v, want %s and Kubernetes' defaults", name, w.first.Spec.NodeName, w.first.Spec.Tolerations, home)
	}

	c.await(name+" writes", func() bool { return !w.lastWrite().IsZero() })
	return w
}

// countLimited returns how many tolerations of a pod end after Kubernetes' default time.
func countLimited(pod *v1.Pod) (n int) {
	for _, toleration := range pod.Spec.Tolerations {
		if seconds := toleration.TolerationSeconds; seconds != nil && *seconds == int64(defaultToleration.Seconds()) {
			n++
		}
	}
	return n
}

// writes reads the share at the storage. It returns the times of the writes, by the UID of their pod.
func (w *shareWriter) writes() map[string][]time.Time {
	w.t.Helper()
	dir, err := w.VolumeDir(w.name)
	w.must(err)
	files, err := os.ReadDir(dir)
	w.must(err)

	writes := map[string][]time.Time{}
	for _, file := range files {
		content, err := w.VolumeFile(w.name, file.Name())
		w.must(err)

		writes[file.Name()] = nil
		for line := range strings.FieldsSeq(string(content)) {
			seconds, err := strconv.ParseInt(line, 10, 64)
			w.must(err)
			writes[file.Name()] = append(writes[file.Name()], time.Unix(seconds, 0))
		}
	}
	return writes
}

// lastWrite returns when the first pod has last written, or the zero time.
func (w *shareWriter) lastWrite() time.Time {
	times := w.writes()[string(w.first.UID)]
	if len(times) == 0 {
		return time.Time{}
	}
	return times[len(times)-1]
}

// hasTwoWriters reports whether the first pod has written after another pod had begun to.
func (w *shareWriter) hasTwoWriters() bool {
	for uid, times := range w.writes() {
		if uid != string(w.first.UID) && len(times) > 0 && w.lastWrite().After(times[0]) {
			return true
		}
	}
	return false
}

// current returns the first pod as it is now. It ends the test if that pod was evicted.
func (w *shareWriter) current() *v1.Pod {
	w.t.Helper()
	pod := w.Pod(rig.Namespace, w.first.Name)
	if pod == nil || pod.DeletionTimestamp != nil {
		w.t.Fatalf("%s was evicted", w.first.Name)
	}
	return pod
}

func (w *shareWriter) awaitSecondsRemoved() {
	w.t.Helper()
	w.await(w.first.Name+" tolerates its node without a limit", func() bool {
		pod := w.current()
		return countLimited(pod) == 0 && pod.Annotations[oldTolerations] != ""
	})
}

func (w *shareWriter) awaitSecondsBack() {
	w.t.Helper()
	w.await(w.first.Name+" has its first spec and annotations", func() bool {
		pod := w.current()
		return equality.Semantic.DeepEqual(pod.Spec, w.first.Spec) && maps.Equal(pod.Annotations, w.first.Annotations)
	})
}

// wantSecondsNeverBack checks each version of the pod. A leader that put the seconds back for a moment would restart
// Kubernetes' timer, and the pod would outlast the test only by luck.
func (w *shareWriter) wantSecondsNeverBack() {
	w.t.Helper()
	for _, change := range w.Observer.Changes() {
		old, _ := change.Old.(*v1.Pod)
		pod, _ := change.New.(*v1.Pod)
		if old != nil && pod != nil && pod.UID == w.first.UID && countLimited(pod) > countLimited(old) {
			w.t.Errorf("%s got its tolerationSeconds back at %v, while its machine answered", pod.Name, change.At)
		}
	}
}

// wantRunsOn waits until the first pod is ready again and writes. It must have the same container, and must have been
// the share's only writer.
func (w *shareWriter) wantRunsOn() {
	w.t.Helper()
	pod, err := w.AwaitRunning(w.ctx, w.first.Name, "")
	w.must(err)
	ready := time.Now()
	w.await(pod.Name+" writes", func() bool { return w.lastWrite().After(ready) })

	if now := w.current().Status.ContainerStatuses[0]; now.ContainerID != w.first.Status.ContainerStatuses[0].ContainerID {
		w.t.Errorf("the container was restarted: %+v", now)
	}

	writes := w.writes()
	if len(writes) != 1 {
		w.t.Errorf("the pods %v have written to the share, want only %s", slices.Sorted(maps.Keys(writes)), pod.UID)
	}

	var longest time.Duration
	times := writes[string(pod.UID)]
	for i := range times[1:] {
		longest = max(longest, times[i+1].Sub(times[i]))
	}
	w.t.Logf("writers of the share: %d, with %d writes, at most %v apart", len(writes), len(times), longest)
}

// wantOtherPatchesDenied tries what the right to patch pods would allow without the chart's policy.
func (w *shareWriter) wantOtherPatchesDenied() {
	w.t.Helper()
	kubeconfig, err := w.SidecarKubeconfig(w.ctx)
	w.must(err)

	for what, patch := range map[string]string{
		"another image":           `[{"op":"replace","path":"/spec/containers/0/image","value":"localhost/pause:dev"}]`,
		"a further toleration":    `[{"op":"add","path":"/spec/tolerations/-","value":{"operator":"Exists"}}]`,
		"a deadline other than 1": `[{"op":"add","path":"/spec/activeDeadlineSeconds","value":3600}]`,
		"a further label":         `[{"op":"add","path":"/metadata/labels/other","value":"yes"}]`,
		"a changed label":         `[{"op":"replace","path":"/metadata/labels/app","value":"other"}]`,
	} {
		out, err := w.Cluster.Command(w.ctx, "kubectl", "--kubeconfig="+kubeconfig, "--namespace="+rig.Namespace,
			"patch", "pod", w.first.Name, "--type=json", "--patch="+patch).CombinedOutput()
		if err == nil || !strings.Contains(string(out), "ValidatingAdmissionPolicy") {
			w.t.Errorf("no policy has denied %s: %v: %s", what, err, out)
		}
	}
}
