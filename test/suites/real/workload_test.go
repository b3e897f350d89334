//go:build integration && real

package real

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

// writeScript logs which pod wrote to the volume last, and then syncs its own UID there once a second.
const writeScript = `trap exit TERM
echo "found $(head -c 36 $FILE)"
while :; do
  printf $POD_UID | dd of=$FILE conv=notrunc,fsync status=none && echo written
  sleep 1 & wait
done`

// usage is a way in which a pod uses a volume.
type usage struct {
	name string
	// fsType is empty for a raw block volume, and for an export.
	fsType string
	// export is a ReadWriteMany directory that every node can mount without an attachment.
	export bool
	// size is empty for the rig's usual size.
	size string
	// driver is empty for rig.Driver.
	driver string
	// change, if set, adapts the pod, whose only container runs writeScript.
	change func(*v1.PodSpec)
}

var (
	ext4     = usage{name: "ext4", fsType: "ext4"}
	rawBlock = usage{name: "raw", change: func(pod *v1.PodSpec) {
		writer := &pod.Containers[0]
		writer.VolumeMounts, writer.VolumeDevices = nil, []v1.VolumeDevice{{Name: "data", DevicePath: "/data/file"}}
	}}
	subPath = usage{name: "subpath", fsType: "xfs", change: func(pod *v1.PodSpec) { pod.Containers[0].VolumeMounts[0].SubPath = "part" }}
	// The writer is a restartable init container here, and works only in what another init container has prepared.
	initContainers = usage{name: "init", fsType: "ext4", change: func(pod *v1.PodSpec) {
		writer := pod.Containers[0]
		prepare := container("prepare", "mkdir -p /data/prepared; sync -f /data")
		prepare.VolumeMounts = writer.VolumeMounts
		writer.Env[0].Value, writer.RestartPolicy = "/data/prepared/file", new(v1.ContainerRestartPolicyAlways)
		pod.InitContainers, pod.Containers = []v1.Container{prepare, writer}, []v1.Container{container("main", idleScript)}
	}}
	// The writer is an init container that never ends, so the pod stays Pending.
	pending = usage{name: "pending", fsType: "ext4", change: func(pod *v1.PodSpec) {
		pod.InitContainers, pod.Containers = pod.Containers, []v1.Container{container("main", idleScript)}
	}}
	hostPath = usage{name: "hostpath", fsType: "ext4", change: func(pod *v1.PodSpec) {
		pod.Volumes = append(pod.Volumes, v1.Volume{Name: "host", VolumeSource: v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{Path: "/var/log"}}})
		pod.Containers[0].VolumeMounts = append(pod.Containers[0].VolumeMounts, v1.VolumeMount{Name: "host", MountPath: "/host"})
	}}
)

const idleScript = "trap exit TERM; sleep inf & wait"

func container(name, script string) v1.Container {
	return v1.Container{Name: name, Image: "localhost/busybox:dev", Command: []string{"sh", "-c", script}}
}

// workload is a StatefulSet of one pod that prefers home, with a claim of the same name.
type workload struct {
	cluster
	usage usage
	name  string
	pv    *v1.PersistentVolume
	// pod is the last pod that the test has waited for.
	pod *v1.Pod
}

// startWorkloads starts one workload for each usage, and waits until all write on home.
func (c cluster) startWorkloads(prefix string, usages ...usage) (all []*workload) {
	c.t.Helper()
	for _, u := range usages {
		w := c.provision(prefix, u)
		w.create()
		all = append(all, w)
	}
	for _, w := range all {
		w.awaitPodOn(home)
		w.awaitWrite()
	}
	return all
}

func (c cluster) provision(prefix string, u usage) *workload {
	c.t.Helper()
	w := &workload{cluster: c, usage: u, name: prefix + "-" + u.name, pod: &v1.Pod{}}
	_, err := c.NewClass(c.ctx, w.name, func(class *storagev1.StorageClass) {
		class.Parameters = map[string]string{
			state.StorageParameter: state.StorageBlock, "csi.storage.k8s.io/fstype": cmp.Or(u.fsType, "ext4"),
			"context/" + volume.ClusterParameter: "one",
		}
		class.Provisioner = cmp.Or(u.driver, rig.Driver)
		if u.export {
			class.Parameters = map[string]string{state.StorageParameter: state.StorageDirectory}
		}
	})
	c.must(err)
	_, err = c.NewClaim(c.ctx, w.name, w.name, func(claim *v1.PersistentVolumeClaim) {
		if u.size != "" {
			claim.Spec.Resources.Requests[v1.ResourceStorage] = resource.MustParse(u.size)
		}

		if u.export {
			claim.Spec.AccessModes = []v1.PersistentVolumeAccessMode{v1.ReadWriteMany}
		} else if u.fsType == "" {
			claim.Spec.VolumeMode = new(v1.PersistentVolumeBlock)
		}
	})
	c.must(err)
	w.pv, err = c.AwaitBound(c.ctx, rig.Namespace, w.name)
	c.must(err)
	if u.export {
		c.must(c.ExportAt(c.ctx, w.pv.Spec.CSI.Driver, w.handle()))
	}
	return w
}

// writerPod returns a pod that prefers a node, and runs writeScript on a claim.
func writerPod(claim, node string) v1.PodSpec {
	writer := container("writer", writeScript)
	writer.VolumeMounts = []v1.VolumeMount{{Name: "data", MountPath: "/data"}}
	writer.Env = []v1.EnvVar{
		{Name: "FILE", Value: "/data/file"},
		{Name: "POD_UID", ValueFrom: &v1.EnvVarSource{FieldRef: &v1.ObjectFieldSelector{FieldPath: "metadata.uid"}}},
	}
	return v1.PodSpec{
		Affinity: rig.Prefer(node), AutomountServiceAccountToken: new(false), Containers: []v1.Container{writer},
		Volumes: []v1.Volume{{Name: "data", VolumeSource: v1.VolumeSource{
			PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: claim},
		}}},
	}
}

func (w *workload) create() {
	w.t.Helper()
	pod := writerPod(w.name, home)
	if w.usage.change != nil {
		w.usage.change(&pod)
	}
	w.must(w.CreateStatefulSet(w.ctx, w.name, v1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": w.name}}, Spec: pod,
	}))
}

func (w *workload) handle() string { return w.pv.Spec.CSI.VolumeHandle }

func (w *workload) failPath() {
	w.t.Helper()
	w.must(w.Driver.FailPath(w.ctx, w.handle(), home))
}

func (w *workload) healPath() {
	w.t.Helper()
	w.must(w.Driver.HealPath(w.ctx, w.handle(), home))
}

// current returns the workload's pod as the API server has it now, or nil.
func (w *workload) current() *v1.Pod { return w.Pod(rig.Namespace, w.name+"-0") }

// awaitPodOn waits until the next pod is scheduled, which must be to node.
func (w *workload) awaitPodOn(node string) {
	w.t.Helper()
	if w.awaitNextPod(); w.pod.Spec.NodeName != node {
		w.t.Fatalf("%s is on %s, want %s", w.pod.Name, w.pod.Spec.NodeName, node)
	}
}

func (w *workload) awaitNextPod() {
	w.t.Helper()
	old := w.pod.UID
	w.await("the next pod of "+w.name+" is scheduled", func() bool {
		w.pod = w.current()
		return w.pod != nil && w.pod.UID != old && w.pod.Spec.NodeName != ""
	})
}

// log reads the logs of the writer's runs from the node's disk, which also works while the node is cut off.
func (w *workload) log() string {
	pod := strings.Join([]string{w.pod.Namespace, w.pod.Name, string(w.pod.UID)}, "_")
	runs, err := filepath.Glob(filepath.Join(w.Cluster.Dir(), "nodes", w.pod.Spec.NodeName, "var/log/pods", pod, "writer/*.log"))
	w.must(err)

	var log strings.Builder
	for _, run := range runs {
		content, _ := os.ReadFile(run) // the kubelet removes the logs of a deleted pod
		log.Write(content)
	}
	return log.String()
}

// awaitLog waits until the writer logs the text once more.
func (w *workload) awaitLog(text string) {
	w.t.Helper()
	before := strings.Count(w.log(), text)
	w.await(w.pod.Name+" logs "+text, func() bool { return strings.Count(w.log(), text) > before })
}

func (w *workload) awaitWrite() {
	w.t.Helper()
	w.awaitLog("written")
}

// wantWritesRefused checks that the pod still runs, and cannot write.
func (w *workload) wantWritesRefused() {
	w.t.Helper()
	w.awaitLog("dd: ")
	writes := strings.Count(w.log(), "written")

	w.awaitLog("dd: ")
	if strings.Count(w.log(), "written") != writes {
		w.t.Errorf("the old pod writes after the fence:\n%s", w.log())
	}
}

// awaitMoved waits until the next pod writes on spare, with the data of writer.
func (w *workload) awaitMoved(writer *v1.Pod) {
	w.t.Helper()
	w.awaitPodOn(spare)
	w.awaitTakeOver(writer)
}

// awaitTakeOver waits until the pod writes. It must have found what writer wrote last.
func (w *workload) awaitTakeOver(writer *v1.Pod) {
	w.t.Helper()
	w.awaitWrite()
	if !strings.Contains(w.log(), "found "+string(writer.UID)) {
		w.t.Errorf("%s does not have the data of pod %s:\n%s", w.name, writer.UID, w.log())
	}
}

func (w *workload) deletePod() {
	w.t.Helper()
	w.must(w.Client.CoreV1().Pods(rig.Namespace).Delete(w.ctx, w.pod.Name, metav1.DeleteOptions{}))
}

func (w *workload) wantUntouched() {
	w.t.Helper()
	pod, err := w.Client.CoreV1().Pods(rig.Namespace).Get(w.ctx, w.pod.Name, metav1.GetOptions{})
	if err != nil || pod.UID != w.pod.UID || pod.DeletionTimestamp != nil {
		w.t.Fatalf("%s was deleted: %v", w.pod.Name, err)
	}
	if slices.ContainsFunc(pod.Status.ContainerStatuses, func(s v1.ContainerStatus) bool { return s.RestartCount > 0 }) {
		w.t.Errorf("a container of %s was restarted", w.pod.Name)
	}
}

// effects lists what the driver did with the volume, as OPERATION@NODE.
func (w *workload) effects() (effects []string) {
	for _, entry := range w.ledger() {
		if entry.Volume == w.handle() {
			effects = append(effects, entry.Op+"@"+entry.Node)
		}
	}
	return effects
}

// leftovers lists the volume's mounts in all processes of home, and the kubelet's files about it.
func (w *workload) leftovers() string {
	w.t.Helper()
	return w.shell(home, "grep -hs "+w.pv.Name+" /proc/[0-9]*/mountinfo | sort -u; "+
		"find /var/lib/kubelet -xdev -name vol_data.json | xargs -r grep -ls "+w.pv.Name+" || true")
}
