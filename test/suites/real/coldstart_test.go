//go:build integration && real

package real

import (
	"strconv"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// storageLateBy is how long after the nodes the storage returns.
const storageLateBy = 4 * time.Minute

// peerScript runs before writeScript in each of two members. A new member is ready by itself. Once it has met its
// peer, it is ready only while the peer answers on some node, as in a database with a quorum.
const peerScript = `mkdir -p /member; touch /member/alive
httpd -h /member -p $((FIRST_PORT + ORDINAL))
peer_answers() {
  for node in $NODES; do
    timeout 5 wget -q -O /dev/null http://$node:$((FIRST_PORT + 1 - ORDINAL))/alive 2>/dev/null && return
  done
}
(while :; do
  if peer_answers; then
    touch /data/joined /member/ready && sync -f /data && echo joined
  elif [ -e /data/joined ]; then
    rm -f /member/ready
  else
    touch /member/ready
  fi
  sleep 3
done &) # writeScript waits for all children of its shell
`

// An eviction would end both kinds of workload for good. The StatefulSet controller creates the second member only once
// the first is ready, and an ephemeral volume is deleted with its pod.
func TestMountsWaitForStorageThatBootsLate(t *testing.T) {
	c := startTwinCluster(t, storageLateBy+timeout)
	began := time.Now()

	var all []*workload
	for _, tw := range allTwins {
		all = append(all, c.startEphemeral(tw))
	}
	all = append(all, c.startPeers(covered, 7000)...)
	all = append(all, c.startPeers(optedOut, 7010)...)
	for _, w := range all {
		w.awaitWrite()
	}
	c.wantNothingFenced(began)

	c.onEachMachine(func(m *rig.Machine) error { return m.PowerOff(c.ctx) })
	poweredOff := time.Now()
	for _, w := range all {
		c.onEachMachine(func(m *rig.Machine) error { return c.Driver.FailPath(c.ctx, w.handle(), m.Name) })
	}
	c.onEachMachine(func(m *rig.Machine) error { return m.Boot(c.ctx) })

	rig.Pause(c.ctx, storageLateBy)
	c.wantSamePods(all)
	c.awaitListedAsDown(all)
	for _, w := range all {
		w.wantRunningWithoutSandbox()
		c.onEachMachine(func(m *rig.Machine) error { return c.Driver.HealPath(c.ctx, w.handle(), m.Name) })
	}

	c.awaitSamePodsReady(all)
	for _, w := range all {
		w.awaitTakeOver(w.pod)
		w.wantVolumeStayed()
	}
	c.wantNothingFenced(poweredOff)
}

func twinClaim() v1.PersistentVolumeClaimSpec {
	return v1.PersistentVolumeClaimSpec{
		StorageClassName: new(twinClass),
		AccessModes:      []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce},
		Resources:        v1.VolumeResourceRequirements{Requests: v1.ResourceList{v1.ResourceStorage: resource.MustParse("64Mi")}},
	}
}

// startEphemeral starts a pod that writes to a generic ephemeral volume.
func (c cluster) startEphemeral(tw twin) *workload {
	c.t.Helper()
	template := tw.template("ephemeral")
	template.Spec.Volumes[0].VolumeSource = v1.VolumeSource{
		Ephemeral: &v1.EphemeralVolumeSource{VolumeClaimTemplate: &v1.PersistentVolumeClaimTemplate{Spec: twinClaim()}},
	}
	return c.startSet(template, tw.node)
}

// startPeers starts an OrderedReady StatefulSet of two members, and waits until each has recorded the other.
func (c cluster) startPeers(tw twin, firstPort int) []*workload {
	c.t.Helper()
	template := c.peerTemplate(tw, firstPort)
	c.createOrderedSet(template, 2)

	members := []*workload{c.follow(template.Name+"-0", tw.node), c.follow(template.Name+"-1", tw.node)}
	for _, w := range members {
		w.awaitLog("joined")
	}
	return members
}

// createOrderedSet creates an OrderedReady StatefulSet with a claim for each member.
func (c cluster) createOrderedSet(template v1.PodTemplateSpec, members int32) {
	c.t.Helper()
	_, err := c.Client.AppsV1().StatefulSets(rig.Namespace).Create(c.ctx, &appsv1.StatefulSet{
		ObjectMeta: metav1.ObjectMeta{Name: template.Name},
		Spec: appsv1.StatefulSetSpec{
			Replicas:             &members,
			PodManagementPolicy:  appsv1.OrderedReadyPodManagement,
			Selector:             &metav1.LabelSelector{MatchLabels: template.Labels},
			Template:             template,
			VolumeClaimTemplates: []v1.PersistentVolumeClaim{{ObjectMeta: metav1.ObjectMeta{Name: "data"}, Spec: twinClaim()}},
		},
	}, metav1.CreateOptions{})
	c.must(err)
}

// peerTemplate returns a pod that runs peerScript. It uses its node's network, because the cluster has no DNS.
func (c cluster) peerTemplate(tw twin, firstPort int) v1.PodTemplateSpec {
	var addresses []string
	for _, m := range c.Machines {
		addresses = append(addresses, c.Node(m.Name).Status.Addresses[0].Address)
	}
	ordinal := &v1.ObjectFieldSelector{FieldPath: "metadata.labels['" + appsv1.PodIndexLabel + "']"}

	template := tw.template("peers")
	template.Spec.HostNetwork = true
	template.Spec.Volumes = nil

	member := &template.Spec.Containers[0]
	member.Command = []string{"sh", "-c", peerScript + writeScript}
	member.Env = append(member.Env,
		v1.EnvVar{Name: "NODES", Value: strings.Join(addresses, " ")},
		v1.EnvVar{Name: "FIRST_PORT", Value: strconv.Itoa(firstPort)},
		v1.EnvVar{Name: "ORDINAL", ValueFrom: &v1.EnvVarSource{FieldRef: ordinal}},
	)
	member.ReadinessProbe = &v1.Probe{
		ProbeHandler:   v1.ProbeHandler{Exec: &v1.ExecAction{Command: []string{"test", "-e", "/member/ready"}}},
		TimeoutSeconds: 10,
	}
	return template
}

// wantRunningWithoutSandbox checks the status of a pod that cannot mount after a reboot. The virtual nodes and the
// model imitate it.
func (w *workload) wantRunningWithoutSandbox() {
	w.t.Helper()
	pod := w.Pod(rig.Namespace, w.pod.Name)
	sandbox := kube.ConditionOf(pod, v1.PodReadyToStartContainers).Status
	writer := pod.Status.ContainerStatuses[0].State

	if pod.Status.Phase != v1.PodRunning || sandbox != v1.ConditionFalse || writer.Terminated == nil {
		w.t.Errorf("%s must be Running, with a terminated container and no sandbox: %+v", pod.Name, pod.Status)
	}
}
