//go:build integration && real

package real

import (
	"path/filepath"
	"slices"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/nas"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// Both scripts write to a file that they keep open. They outlive errors, so their pod stays Ready on a stale mount.
const (
	appendLoop = `exec 3>>/data/log
while :; do
  echo $POD_UID >&3
  sleep 0.5 & wait
done`
	appendScript   = "trap exit TERM\n" + appendLoop
	stubbornScript = "trap '' TERM\n" + appendLoop
)

// nasCluster has no CSI driver, and its nodes can mount the exports of a NAS.
type nasCluster struct {
	cluster
	nas *nas.Server
}

// startNASCluster leaves ha-sidecar to InstallCluster. All timers of Kubernetes and of ha-sidecar have their defaults.
func startNASCluster(t *testing.T, nodes int) nasCluster {
	t.Helper()
	t.Parallel()
	dir := rig.TempDir(t)
	server, err := nas.Start(filepath.Join(dir, "nas"))
	rig.Must(t, err)
	t.Cleanup(func() { rig.Check(t, server.Close()) })
	simdriver, err := rig.Program("simdriver")
	rig.Must(t, err)

	r := rig.StartTest(rig.Context(t, timeout), t, rig.Config{
		Real: true, ClusterMode: true, WithoutDriver: true, WithoutIPMI: true, Dir: dir, Nodes: nodes, Replicas: min(nodes, 2),
		Shares: server.Shares(simdriver), FeatureGates: "CSIVolumeHealth=false", Values: []string{"failover.mode=enforce"},
	})
	return nasCluster{newCluster(t, r), server}
}

// nfsWorkload is a workload of one pod that prefers home, with an export of its own.
type nfsWorkload struct {
	cluster
	name   string
	export *nas.Export
	// first is the first pod, as it was before any fault.
	first *v1.Pod
}

// newWorkload creates the export, and returns a pod that runs appendScript on a claim of the same name.
func (c nasCluster) newWorkload(name string, changes ...func(*v1.PodSpec)) (*nfsWorkload, v1.PodTemplateSpec) {
	c.t.Helper()
	export, err := c.nas.Export(name)
	c.must(err)
	c.t.Cleanup(func() { rig.Check(c.t, export.CheckOneWriter()) })

	pod := writerPod(name, home)
	pod.Containers[0].Command = []string{"sh", "-c", appendScript}
	for _, change := range changes {
		change(&pod)
	}

	template := v1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": name}}, Spec: pod}
	return &nfsWorkload{cluster: c.cluster, name: name, export: export}, template
}

// statefulSet creates a StatefulSet with a ReadWriteOnce claim.
func (c nasCluster) statefulSet(name string, changes ...func(*v1.PodSpec)) *nfsWorkload {
	c.t.Helper()
	w, template := c.newWorkload(name, changes...)
	w.createClaim()
	c.must(c.CreateStatefulSet(c.ctx, name, template))
	return w
}

// deployment creates a Deployment with a ReadWriteOnce claim.
func (c nasCluster) deployment(name string, changes ...func(*v1.PodSpec)) *nfsWorkload {
	c.t.Helper()
	w, template := c.newWorkload(name, changes...)
	w.createClaim()
	w.createDeployment(template)
	return w
}

// inlineDeployment creates a Deployment whose pod names the export itself.
func (c nasCluster) inlineDeployment(name string) *nfsWorkload {
	c.t.Helper()
	w, template := c.newWorkload(name)
	template.Spec.Volumes[0].VolumeSource = v1.VolumeSource{NFS: w.export.Source()}
	w.createDeployment(template)
	return w
}

// createClaim creates an nfs: PersistentVolume and its claim, as an administrator does by hand.
func (w *nfsWorkload) createClaim() {
	w.t.Helper()
	size := v1.ResourceList{v1.ResourceStorage: resource.MustParse("1Gi")}
	modes := []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce}

	pv, err := w.Client.CoreV1().PersistentVolumes().Create(w.ctx, &v1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: "pv-" + w.name},
		Spec: v1.PersistentVolumeSpec{
			Capacity: size, AccessModes: modes, PersistentVolumeSource: v1.PersistentVolumeSource{NFS: w.export.Source()},
		},
	}, metav1.CreateOptions{})
	w.must(err)

	_, err = w.Client.CoreV1().PersistentVolumeClaims(rig.Namespace).Create(w.ctx, &v1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Name: w.name},
		Spec: v1.PersistentVolumeClaimSpec{
			VolumeName: pv.Name, StorageClassName: new(""), AccessModes: modes, Resources: v1.VolumeResourceRequirements{Requests: size},
		},
	}, metav1.CreateOptions{})
	w.must(err)
}

func (w *nfsWorkload) createDeployment(template v1.PodTemplateSpec) {
	w.t.Helper()
	_, err := w.Client.AppsV1().Deployments(rig.Namespace).Create(w.ctx, &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: w.name},
		Spec:       appsv1.DeploymentSpec{Selector: &metav1.LabelSelector{MatchLabels: template.Labels}, Template: template},
	}, metav1.CreateOptions{})
	w.must(err)
}

// pods returns each pod that the workload has had, as it was last seen, oldest first.
func (w *nfsWorkload) pods() (pods []*v1.Pod) {
	for _, change := range w.Observer.Changes() {
		pod, ok := change.New.(*v1.Pod)
		if !ok || pod.Labels["app"] != w.name {
			continue
		}
		if i := slices.IndexFunc(pods, func(known *v1.Pod) bool { return known.UID == pod.UID }); i >= 0 {
			pods[i] = pod
		} else {
			pods = append(pods, pod)
		}
	}
	return pods
}

func (w *nfsWorkload) awaitFirstWrite() {
	w.t.Helper()
	w.await(w.name+" writes", func() bool { return len(w.export.Writes()) > 0 && len(w.pods()) > 0 })
	w.first = w.pods()[0]
}

// awaitSuccessor waits until another pod than the first writes, and returns when it began to.
func (w *nfsWorkload) awaitSuccessor() (began time.Time) {
	w.t.Helper()
	w.await("the successor of "+w.first.Name+" writes", func() bool {
		writes := w.export.Writes()
		i := slices.IndexFunc(writes, func(write nas.Write) bool { return write.Pod != w.first.UID })
		if i >= 0 {
			began = writes[i].At
		}
		return i >= 0
	})
	return began
}

func ignoreSIGTERM(pod *v1.PodSpec) { pod.Containers[0].Command = []string{"sh", "-c", stubbornScript} }

// hang waits until a write of the first pod hangs.
func (w *nfsWorkload) hang() (resume func()) {
	w.t.Helper()
	resume = w.export.HangWrites()
	w.t.Cleanup(resume)
	w.await(w.first.Name+" hangs", w.export.Hangs)
	return resume
}

// wantWriteAfter checks that the first pod has still written after a time. The test would otherwise show nothing.
func (w *nfsWorkload) wantWriteAfter(after time.Time) {
	w.t.Helper()
	for _, write := range w.export.Writes() {
		if write.Pod == w.first.UID && write.At.After(after) {
			return
		}
	}
	w.t.Errorf("%s has not written after %v", w.first.Name, after)
}
