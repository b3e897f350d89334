//go:build integration && real

package real

import (
	"slices"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

const (
	// pluginLateBy is long enough for the kubelet's errors to span mountTimeout. Its next attempt comes after 128 s.
	pluginLateBy = 70 * time.Second
	// exportClass has shared directories.
	exportClass = "exports"
)

// A Job without retries fails when its pod is evicted. The driver has no attachments, like those for NFS: with them,
// a pod on a node without the plugin would not get as far as the mount.
func TestMountsOfJobsWaitForALateNodePlugin(t *testing.T) {
	c := startTwinCluster(t, pluginLateBy)
	began := time.Now()
	c.turnOffAttachments()
	_, err := c.NewClass(c.ctx, exportClass, func(class *storagev1.StorageClass) {
		class.Annotations = map[string]string{volume.AnnotationNetworkFilesystem: "true"}
	})
	c.must(err)

	working := twin{name: "working", node: leaderNode}.template(exportClass)
	c.newExport(working.Name)
	c.startSet(working, leaderNode).awaitWrite()

	// The test would show nothing with a class whose pods ha-sidecar never evicts.
	_, err = c.AwaitStatus(c.ctx, "that a pod of the class would move", func(s status.Status) bool {
		return len(s.Pods) == 1 && s.Pods[0].LostPath.Protected()
	})
	c.must(err)

	c.selectPluginNodes(`{"` + v1.LabelHostname + `":"` + leaderNode + `"}`)
	c.await("only "+leaderNode+" has a plugin", func() bool {
		return !slices.ContainsFunc(c.InstalledPods(), func(pod *v1.Pod) bool { return pod.Spec.NodeName != leaderNode })
	})

	var all []*workload
	for _, tw := range allTwins {
		all = append(all, c.startJobOnExport(tw))
	}
	for _, w := range all {
		w.awaitEvent(w.pod.Name, "FailedMount", "not found in the list of registered CSI drivers")
	}

	rig.Pause(c.ctx, pluginLateBy)
	c.selectPluginNodes("null")

	for _, w := range all {
		w.wantJobSucceeds()
		w.wantWrittenByFirstPod()
	}
	c.wantSamePods(all)
	c.wantNothingFenced(began)
}

// newExport creates a ReadWriteMany claim whose volume every node can mount.
func (c cluster) newExport(name string) {
	c.t.Helper()
	_, err := c.NewClaim(c.ctx, name, exportClass, func(claim *v1.PersistentVolumeClaim) {
		claim.Spec.AccessModes = []v1.PersistentVolumeAccessMode{v1.ReadWriteMany}
	})
	c.must(err)

	pv, err := c.AwaitBound(c.ctx, rig.Namespace, name)
	c.must(err)
	c.must(c.Export(c.ctx, pv.Spec.CSI.VolumeHandle))
}

// selectPluginNodes sets the node plugin's nodeSelector, given as JSON. The plugins that still match keep running.
func (c cluster) selectPluginNodes(selector string) {
	c.t.Helper()
	patch := `{"spec":{"updateStrategy":{"type":"OnDelete"},"template":{"spec":{"nodeSelector":` + selector + `}}}}`
	c.kubectl("patch", "daemonset", rig.InstalledRelease+"-node", "--namespace="+rig.SidecarNamespace, "--type=merge", "--patch="+patch)
}

// startJobOnExport starts a Job whose pod writes its UID to an export.
func (c cluster) startJobOnExport(tw twin) *workload {
	c.t.Helper()
	template := tw.template("job")
	template.Spec.Containers[0].Command = []string{"sh", "-c", "printf $POD_UID >$FILE"}
	c.newExport(template.Name)
	return c.startJob(template, tw.node)
}

// startJob starts a Job without retries, whose pod must be scheduled to node.
func (c cluster) startJob(template v1.PodTemplateSpec, node string) *workload {
	c.t.Helper()
	template.Spec.RestartPolicy = v1.RestartPolicyNever
	_, err := c.Client.BatchV1().Jobs(rig.Namespace).Create(c.ctx, &batchv1.Job{
		ObjectMeta: metav1.ObjectMeta{Name: template.Name},
		Spec:       batchv1.JobSpec{BackoffLimit: new(int32(0)), Template: template},
	}, metav1.CreateOptions{})
	c.must(err)

	var pods *v1.PodList
	c.await(template.Name+" has a pod", func() bool {
		pods, err = c.Client.CoreV1().Pods(rig.Namespace).List(c.ctx, metav1.ListOptions{LabelSelector: labels.FormatLabels(template.Labels)})
		return err == nil && len(pods.Items) > 0
	})
	return c.follow(pods.Items[0].Name, node)
}

// wantJobSucceeds waits until the Job has ended. No pod of it may have failed.
func (w *workload) wantJobSucceeds() {
	w.t.Helper()
	w.await("Job "+w.name+" has ended", func() bool { return len(w.Events(w.name, "Completed", "BackoffLimitExceeded")) > 0 })

	job, err := w.Client.BatchV1().Jobs(rig.Namespace).Get(w.ctx, w.name, metav1.GetOptions{})
	w.must(err)
	if job.Status.Succeeded != 1 || job.Status.Failed != 0 {
		w.t.Errorf("Job %s has %d pods that succeeded and %d that failed, want 1 and 0", w.name, job.Status.Succeeded, job.Status.Failed)
	}
}

func (w *workload) wantWrittenByFirstPod() {
	w.t.Helper()
	if content, err := w.VolumeFile(w.pv.Name, "file"); string(content) != string(w.pod.UID) {
		w.t.Errorf("the volume of %s has %q, want the UID of its first pod: %v", w.name, content, err)
	}
}
