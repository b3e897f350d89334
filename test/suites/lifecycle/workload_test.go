//go:build integration

package lifecycle

import (
	"fmt"
	"strings"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

// writerPod returns a pod that writes to the claim five times a second.
func (y *year) writerPod(claim string) v1.PodTemplateSpec {
	y.t.Helper()
	template, err := rig.WriterPod(claim, "")
	y.must(err)
	template.Spec.Containers[0].Args = []string{"--interval=200ms"}
	return template
}

// startWriter starts the pod that writes all year. It has a block volume, because the simulated driver serves a
// directory through FUSE, which no restart of the node plugin leaves intact.
func (y *year) startWriter() {
	y.t.Helper()
	const name = "db"
	_, err := y.NewClass(y.ctx, name, func(class *storagev1.StorageClass) {
		class.Parameters = map[string]string{state.StorageParameter: state.StorageBlock, "csi.storage.k8s.io/fstype": "ext4"}
	})
	y.must(err)
	_, err = y.NewClaim(y.ctx, name, name, nil)
	y.must(err)

	y.writer, err = y.RunStatefulSet(y.ctx, name, y.writerPod(name))
	y.must(err)
}

// wantWriterUndisturbed checks that the first pod still writes, and has never restarted or had an error.
func (y *year) wantWriterUndisturbed() {
	y.t.Helper()
	pod, err := y.Client.CoreV1().Pods(rig.Namespace).Get(y.ctx, y.writer.Name, metav1.GetOptions{})
	y.must(err)
	if pod.UID != y.writer.UID || pod.DeletionTimestamp != nil {
		y.t.Fatalf("pod %s was deleted", pod.Name)
	}
	if restarts := pod.Status.ContainerStatuses[0].RestartCount; restarts > 0 {
		y.t.Fatalf("pod %s has restarted %d times", pod.Name, restarts)
	}

	before := y.logOf(pod)
	y.await("pod "+pod.Name+" tries another write", func() bool { return y.logOf(pod) != before })
	for line := range strings.Lines(y.logOf(pod)) {
		if strings.HasPrefix(line, "error") {
			y.t.Fatalf("a write of pod %s has failed: %s", pod.Name, line)
		}
	}
}

// wantNewClaimServed checks that a new claim binds and attaches, and that its volume is then detached and deleted.
func (y *year) wantNewClaimServed() {
	y.t.Helper()
	name := y.nextClaim()
	pv, err := y.Provision(y.ctx, name)
	y.must(err)

	pods := y.Client.CoreV1().Pods(rig.Namespace)
	_, err = pods.Create(y.ctx, &v1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: y.writerPod(name).Spec}, metav1.CreateOptions{})
	y.must(err)
	pod, err := y.AwaitRunning(y.ctx, name, "")
	y.must(err)
	y.await("the VolumeAttachment of claim "+name+" is attached", func() bool {
		attachment := y.Attachment(pv.Name, pod.Spec.NodeName)
		return attachment != nil && attachment.Status.Attached
	})

	y.must(pods.Delete(y.ctx, name, metav1.DeleteOptions{}))
	y.await("claim "+name+" is detached", func() bool { return y.Attachment(pv.Name, pod.Spec.NodeName) == nil })
	y.must(y.Unprovision(y.ctx, name, pv))
}

// wantExpansion checks that a new claim can grow.
func (y *year) wantExpansion() {
	y.t.Helper()
	name := y.nextClaim()
	_, err := y.Provision(y.ctx, name)
	y.must(err)

	y.must(y.RequestSize(y.ctx, name, 2<<30))
	y.must(y.AwaitResized(y.ctx, name))
}

func (y *year) nextClaim() string {
	y.claims++
	return fmt.Sprintf("claim-%d", y.claims)
}
