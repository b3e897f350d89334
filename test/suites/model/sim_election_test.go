package model

import (
	"slices"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

const (
	attacherLease   = "external-attacher-leader-block-example-com"
	neverReconciles = "87600h"
)

// election is that of two attachers on n1 and n2, beside a driver that lists the published nodes. An attacher is frozen
// while its node is cut off. Without an election, the attacher runs outside the cluster.
type election struct {
	leader   *machine
	compares bool
	renewed  time.Time
	// cached is what each attacher that has led believes to be published.
	cached map[*machine]sets.Set[publication]
}

func (w *world) placeAttacher(leader string, args []string) {
	for _, node := range []string{"n1", "n2"} {
		pod := newPod("attacher-"+node, node, "ReplicaSet")
		pod.Spec.Containers[0].Name, pod.Spec.Containers[0].Args = "csi-attacher", args
		w.api.Add(pod)
	}
	w.api.Add(&coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: attacherLease}})
	w.election = &election{compares: !slices.Contains(args, neverReconciles), cached: map[*machine]sets.Set[publication]{}}
	w.elect(w.machine(leader))
}

func (w *world) elect(m *machine) {
	w.election.leader = m
	fakeapi.Edit(w.api, namespace, attacherLease, func(lease *coordinationv1.Lease) {
		lease.Spec.HolderIdentity, lease.Spec.AcquireTime = new("attacher-"+m.name), new(metav1.NowMicro())
	})
}

func (w *world) runElection() {
	e := w.election
	if e == nil {
		return
	}
	if !e.leader.cut {
		e.renewed, e.cached[e.leader] = time.Now(), w.storage.published.Clone()
		fakeapi.Edit(w.api, namespace, attacherLease, func(lease *coordinationv1.Lease) { lease.Spec.RenewTime = new(metav1.NowMicro()) })
	} else if time.Since(e.renewed) > 15*time.Second {
		w.elect(w.machine("n2"))
	}
	for m, cached := range e.cached {
		if m == e.leader || m.cut {
			continue
		}
		if delete(e.cached, m); m.started && e.compares {
			w.logf("the attacher on %s thaws", m.name)
			for p := range cached {
				w.storage.publish(p)
			}
		}
	}
}
