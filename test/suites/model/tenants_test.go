package model

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

const tenant = "tenant"

// addTenant adds a namespace, and gives storage rights to the ServiceAccounts of another.
func (w *world) addTenant(withStorageRights string) {
	meta := metav1.ObjectMeta{Name: "attacher"}
	w.api.Add(&v1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: tenant}},
		&rbacv1.ClusterRole{ObjectMeta: meta, Rules: []rbacv1.PolicyRule{{Verbs: []string{"patch"}, APIGroups: []string{""}, Resources: []string{"persistentvolumes"}}}},
		&rbacv1.ClusterRoleBinding{ObjectMeta: meta, RoleRef: rbacv1.RoleRef{Name: meta.Name}, Subjects: []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Namespace: withStorageRights, Name: "csi"}}})
}

// imitateAttacher runs a pod of the tenant that holds a Lease with the attacher's name for a year.
func (w *world) imitateAttacher(node string) {
	pod := newPod("imitation", node, "ReplicaSet")
	pod.Namespace, pod.Spec.Containers[0].Name = tenant, "attacher"
	w.do(func() { w.api.Add(pod) })
	w.run(time.Second)
	w.do(func() {
		w.api.Add(&coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Namespace: tenant, Name: attacherLease}, Spec: coordinationv1.LeaseSpec{
			HolderIdentity: &pod.Name, LeaseDurationSeconds: new(int32(365 * 24 * 3600)), AcquireTime: new(metav1.NowMicro()), RenewTime: new(metav1.NowMicro()),
		}})
	})
	w.run(time.Second)
}

func TestTenantThatImitatesTheAttacherKeepsNoPod(t *testing.T) {
	for name, next := range map[string]func(*world){
		"it stays": func(*world) {},
		"it deletes both": func(w *world) {
			w.forceDelete("imitation")
			fakeapi.Delete[coordinationv1.Lease](w.api, tenant, attacherLease)
		},
		"another leader follows": func(w *world) { w.kill(0) },
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{detachFence: true, noPower: true, prepare: func(w *world) { w.addTenant(namespace); w.placeAttacher("n2", nil) }}, func(w *world) {
				w.imitateAttacher("n1")
				w.do(func() { next(w) })
				w.spreadRenewals()
				w.wantRescueAfter(hangKubelet, "n1", monitorGrace, time.Minute)
			})
		})
	}
}

func TestOnlyAttacherCountsWithoutStorageRights(t *testing.T) {
	play(t, setup{detachFence: true, noPower: true, prepare: func(w *world) { w.addTenant(namespace) }}, func(w *world) {
		w.imitateAttacher("n1")
		w.cut("n1")
		w.wantStays(move.AttacherMayThaw)
	})
}

func TestAttacherCountsInANamespaceThatGetsStorageRightsLater(t *testing.T) {
	play(t, setup{detachFence: true, noPower: true, prepare: func(w *world) { w.addTenant(namespace); w.placeAttacher("n2", nil) }}, func(w *world) {
		w.spreadRenewals()
		w.do(func() {
			fakeapi.Edit(w.api, "", "attacher", func(b *rbacv1.ClusterRoleBinding) {
				b.Subjects = append(b.Subjects, rbacv1.Subject{Kind: rbacv1.ServiceAccountKind, Namespace: tenant, Name: "csi"})
			})
		})
		w.imitateAttacher("n1")
		w.cut("n1")
		w.wantStays(move.AttacherMayThaw)
	})
}

func (w *world) overruleVetoesOf(name, value string) {
	w.do(func() {
		fakeapi.Edit(w.api, "", name, func(ns *v1.Namespace) {
			metav1.SetMetaDataAnnotation(&ns.ObjectMeta, volume.AnnotationFenceVeto, value)
		})
	})
}

func TestAdministratorOverrulesATenantsVeto(t *testing.T) {
	for name, tc := range map[string]struct {
		owner, value string
		fail         func(*world, *machine)
	}{
		"a DaemonSet":           {"DaemonSet", "disabled", func(_ *world, m *machine) { isolate(m) }},
		"an invalid value":      {"ReplicaSet", "false", func(_ *world, m *machine) { isolate(m) }},
		"the machine reads off": {"ReplicaSet", "disabled", (*world).shutDown},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{prepare: func(w *world) { w.addTenant(namespace) }}, func(w *world) {
				pod := newPod("veto", "n1", tc.owner)
				pod.Namespace, pod.Labels = tenant, map[string]string{volume.ScopeKey: tc.value}
				w.testPower("n4", true)
				w.overruleVetoesOf(namespace, "ignore")
				w.overruleVetoesOf(tenant, "false")
				w.each(func(m *machine) { w.api.Add(pod); tc.fail(w, m) }, "n1")
				w.run(90 * time.Second)
				w.wantNothingStopped()
				w.wantEvent("db-1 FailoverRefused")
				w.overruleVetoesOf(tenant, "Ignore")
				w.await("the pod runs elsewhere", 15*time.Second, w.allRun)
			})
		})
	}
}

func TestOverruledVetoAllowsANetworkFenceAndKeepsThePod(t *testing.T) {
	play(t, withEachFence["network"], func(w *world) {
		w.do(func() {
			w.addWorkload("db-veto", "n1", blockDriver)
			w.editPod("db-veto", func(pod *v1.Pod) { pod.Labels = map[string]string{volume.ScopeKey: "disabled"} })
		})
		w.spreadRenewals()
		w.cut("n1")
		w.wantStays(move.OptedOut)
		w.wantEvent("db-1 FailoverRefused", volume.AnnotationFenceVeto)
		w.overruleVetoesOf(namespace, "ignore")
		w.await("only the other pod runs elsewhere", 15*time.Second, func() bool { return w.runsWell("db-1") && w.pods["db-veto"].Spec.NodeName == "n1" })
	})
}

func TestLongAnnotationDoesNotSwellTheStatus(t *testing.T) {
	play(t, setup{}, func(w *world) {
		w.do(func() {
			for i := range 32 {
				w.addWorkload(fmt.Sprint("db-neighbour", i), "n1", blockDriver)
			}
			w.editPod("db-1", func(pod *v1.Pod) { pod.Annotations = map[string]string{volume.ScopeKey: strings.Repeat("x", 250e3)} })
		})
		w.run(90 * time.Second)
		size := len(must(json.Marshal(w.status())))
		if t.Logf("%d bytes", size); size > 100e3 {
			t.Error("the answer is too large")
		}
	})
}

func TestReportAboutAnotherNodesVolumeUsesUpNoLimit(t *testing.T) {
	play(t, withEachFence["detach"], func(w *world) {
		lost := &volume.Condition{Kind: volume.Inaccessible, Reason: "IOError"}
		for range 3 {
			w.do(func() {
				w.writeReport("n3", reportAbout(blockDriver, "db-2", lost), reportAbout(filesDriver, "files-0", lost))
			})
			w.run(20 * time.Second)
		}
		w.wantRescueAfter(hangKubelet, "n1", monitorGrace, time.Minute)
	})
}
