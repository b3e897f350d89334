//go:build integration

package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
)

// This file has the scenarios of TestAlertsOfARealPrometheus for the rule of 5 minutes.

// The next leader moves the pod within seconds, and must not take a successor that has only started for the end.
func pageForASuccessorThatIsNeverReady(t *testing.T) {
	ctx, w := defaultsWorld(t, withDetachFence, withValues("failover.nodeFailure=lease"))
	leader, err := w.AwaitLeaderPod(ctx)
	rig.Must(t, err)

	node := leader.Spec.NodeName
	rig.Must(t, w.StartUpstream(ctx, "csi-provisioner"))
	db := w.newClaim(ctx, t, "db").runOn(ctx, node, func(pod *v1.PodTemplateSpec) {
		isFirstNode := &v1.ExecAction{Command: []string{"/usr/bin/test", "$(NODE_NAME)", "=", node}}
		pod.Spec.Containers[0].ReadinessProbe = &v1.Probe{ProbeHandler: v1.ProbeHandler{Exec: isFirstNode}}
	})
	d := w.openDesk(ctx, t, "-n", rig.Namespace)

	d.noteFault(node + " loses power, with ha-sidecar's leader and a pod that is Ready nowhere else")
	rig.Must(t, w.NodeNamed(node).SwitchOff(ctx))

	d.await(ctx, "the successor has started", func() bool {
		pod := w.Pod(rig.Namespace, db.pod.Name)
		return pod != nil && pod.UID != db.pod.UID && pod.Status.Phase == v1.PodRunning
	})
	d.note("The successor has started.")

	d.await(ctx, "the page fires", func() bool { return len(d.firing(podDownAlert)) > 0 })
	d.await(ctx, "the screen names the successor", func() bool { return strings.Contains(unwrapped(d.screen()), "is not Ready yet") })
}

// No leader sees the stall last for long enough to page, so only Prometheus can.
func pageForAStallUnderChangingLeaders(t *testing.T) {
	const leaderLasts = 80 * time.Second

	ctx, w := defaultsWorld(t, withDetachFence)
	dbs := w.startProtected(ctx, t, "db-a", "db-b", "db-c")
	d := w.openDesk(ctx, t, "-n", rig.Namespace)

	d.noteFault("I/O hangs on every node")
	for _, node := range w.Nodes {
		rig.Must(t, node.FreezeDriver())
		defer func() { rig.Check(t, node.ThawDriver()) }()
	}

	isTimedByPrometheus := func(alert rig.Alert) bool { return alert.Labels["reason"] == "" && int(alert.Value) == len(dbs) }
	ledSince := time.Now()
	d.await(ctx, "Prometheus pages for all pods", func() bool {
		if time.Since(ledSince) >= leaderLasts {
			ledSince = time.Now()
			w.replaceLeader(ctx, d)
		}
		return slices.ContainsFunc(d.firing(podDownAlert), isTimedByPrometheus)
	})
}

func (w *world) replaceLeader(ctx context.Context, d *desk) {
	d.t.Helper()

	leader, err := w.AwaitLeaderPod(ctx)
	rig.Must(d.t, err)

	d.note("The leader %s is deleted.", leader.Name)
	rig.Must(d.t, w.Client.CoreV1().Pods(leader.Namespace).Delete(ctx, leader.Name, metav1.DeleteOptions{}))
	d.await(ctx, "the leader is gone", func() bool { return w.Pod(leader.Namespace, leader.Name) == nil })

	rig.Must(d.t, w.AwaitInstalled(ctx))
	rig.Must(d.t, w.UpdatePrometheusTargets())
}

// The virtual nodes mount only CSI volumes, so this node is one that has reported once, and never again.
func pageForALocalVolume(t *testing.T) {
	const node, name = "edge", "local"

	ctx, w := defaultsWorld(t, withDetachFence)
	w.startProtected(ctx, t, "db")
	d := w.openDesk(ctx, t, "-n", rig.Namespace)

	d.noteFault("node " + node + " dies with a pod on a local volume")
	_, err := w.Client.CoreV1().Nodes().Create(ctx, &v1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: node, Labels: map[string]string{v1.LabelHostname: node}},
		Status:     v1.NodeStatus{Conditions: []v1.NodeCondition{{Type: v1.NodeReady, Status: v1.ConditionTrue, LastTransitionTime: metav1.Now()}}},
	}, metav1.CreateOptions{})
	rig.Must(t, err)
	w.createLocalClaim(ctx, t, name, node)

	template, err := rig.WriterPod(name, "")
	rig.Must(t, err)
	template.Spec.NodeName = node
	rig.Must(t, w.CreateStatefulSet(ctx, name, template))

	d.await(ctx, "the page fires", func() bool {
		return slices.ContainsFunc(d.firing(podDownAlert), func(alert rig.Alert) bool { return alert.Labels["reason"] == "LocalVolume" })
	})
	d.await(ctx, "the screen names the node", func() bool { return strings.Contains(unwrapped(d.screen()), "repair node "+node) })
	d.wantOnNoScreen("confirm-off")
}

// createLocalClaim creates a claim and its volume, as k3s' local-path does.
func (w *world) createLocalClaim(ctx context.Context, t *testing.T, name, node string) {
	t.Helper()

	modes := []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce}
	size := v1.ResourceList{v1.ResourceStorage: resource.MustParse("1Gi")}
	onNode := rig.Require(node).NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution

	_, err := w.Client.CoreV1().PersistentVolumes().Create(ctx, &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: v1.PersistentVolumeSpec{
		AccessModes: modes, Capacity: size, NodeAffinity: &v1.VolumeNodeAffinity{Required: onNode},
		PersistentVolumeSource: v1.PersistentVolumeSource{HostPath: &v1.HostPathVolumeSource{Path: "/var/lib/rancher/k3s/storage/" + name}},
	}}, metav1.CreateOptions{})
	rig.Must(t, err)

	_, err = w.Client.CoreV1().PersistentVolumeClaims(rig.Namespace).Create(ctx, &v1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: v1.PersistentVolumeClaimSpec{
		AccessModes: modes, VolumeName: name, StorageClassName: new(""), Resources: v1.VolumeResourceRequirements{Requests: size},
	}}, metav1.CreateOptions{})
	rig.Must(t, err)
}

// Each start takes longer than the time until the next one, so the namespace has a pod that waits throughout.
func noPageForManyStarts(t *testing.T) {
	const every, starts, keptFor = 20 * time.Second, 45, 3

	ctx, w := defaultsWorld(t, withDetachFence, withFrequentScrapes)
	w.startProtected(ctx, t, "db")
	d := w.openDesk(ctx, t, "-n", rig.Namespace)
	inject(ctx, t, w.Driver, simctl.Fault{Method: "ControllerPublishVolume", Delay: simctl.Duration(12 * time.Second)})
	for _, node := range w.Nodes {
		inject(ctx, t, node.Driver, simctl.Fault{Method: "NodePublishVolume", Delay: simctl.Duration(15 * time.Second)})
	}

	d.noteFault("none: a pod with a claim starts every 20 s")
	ticker := time.NewTicker(every)
	defer ticker.Stop()
	for i := range starts {
		name := fmt.Sprint("new", i)
		_, err := w.NewVolume(ctx, name)
		rig.Must(t, err)

		template, err := rig.WriterPod(name, "")
		rig.Must(t, err)
		writeSlowlyTo("log")(&template)
		rig.Must(t, w.CreateStatefulSet(ctx, name, template))

		if i >= keptFor {
			rig.Must(t, w.Client.AppsV1().StatefulSets(rig.Namespace).Delete(ctx, fmt.Sprint("new", i-keptFor), metav1.DeleteOptions{}))
		}
		<-ticker.C
	}

	// Otherwise the rule has had nothing to tell apart.
	d.awaitQuery(ctx, "sum(count_over_time(ha_sidecar_workload_down[10m])) > sum(count_over_time(ha_sidecar_reports_outages[10m]))")
	d.awaitEvaluation(ctx)
	d.wantNoPageExcept()
}
