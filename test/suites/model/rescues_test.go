package model

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// rescueWithin ends before Kubernetes would evict a pod by itself.
const rescueWithin = 4 * time.Minute

// loss is the failure of some of nine nodes. The DNS and the attacher have one pod each, which may be among them.
type loss struct {
	nodes []string
	// silent nodes do not answer on their kubelet's port. The others have only lost their kubelet.
	silent          bool
	dnsOn, attacher string
	start           time.Duration
}

// protection is how ha-sidecar is set up.
type protection struct {
	detach, power bool
	// racks adds the settings for a lost rack.
	racks bool
}

func (h *history) drawLoss() loss {
	nodes := []string{"n1", "n2", "n3", "n4", "n5"}
	h.random.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	return loss{
		nodes: nodes[:oneOf(h, 1, 1, 2, 3, 4)], silent: !h.oneIn(4), dnsOn: oneOf(h, nodes[0], nodes[4]), attacher: oneOf(h, nodes[0], nodes[1], nodes[4]),
		start: h.seconds(0, 10),
	}
}

// TestMoreProtectionLosesNoRescue also compares the forecast with what then happens, if one node fails.
func TestMoreProtectionLosesNoRescue(t *testing.T) {
	totals := map[string]int{}
	for seed := *firstSeed; seed < *firstSeed+*histories; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			h := newHistory(seed, 2)
			l, detach := h.drawLoss(), h.oneIn(2)
			base := protection{detach: detach, power: !detach, racks: h.oneIn(2)}
			more := base
			if base.racks || h.oneIn(2) {
				more.detach, more.power = true, true
			} else {
				more.racks = true
			}
			before, after := l.play(t, base), l.play(t, more)
			if lost := after.Difference(before); lost.Len() > 0 {
				t.Errorf("%v run again with %+v, and not with %+v, in %+v", sets.List(lost), base, more, l)
			}
			totals["podsHit"] += len(l.nodes)
			totals["podsLeftDown"] += before.Len()
			totals["podsLeftDownWithMoreProtection"] += after.Len()
		})
	}
	logTotals(t, totals)
}

func TestLostRackIsRescuedWithItsDNSAndAttacher(t *testing.T) {
	l := loss{nodes: []string{"n1", "n2", "n3"}, silent: true, dnsOn: "n1", attacher: "n2"}
	for _, p := range []protection{{detach: true, racks: true}, {power: true, racks: true}} {
		if down := l.play(t, p); down.Len() > 0 {
			t.Errorf("with %+v, %v stay down", p, sets.List(down))
		}
	}
}

// play returns the pods that stay down.
func (l loss) play(t *testing.T, p protection) (down sets.Set[string]) {
	t.Helper()
	s := setup{nodes: 9, detachFence: p.detach, noPower: !p.power, fixedPlacement: true}
	if p.racks {
		s.commonFlags = quickest
	}
	var resolves atomic.Bool
	resolves.Store(true)
	s.prepare = func(w *world) {
		w.api.Add(newServicePod("kube-dns", l.dnsOn, 0), newServicePod("attacher", l.attacher, 0))
		for _, m := range w.machines {
			w.devices[m.name] = behindDNS(&resolves, w.wiredTo(m.name))
		}
	}
	play(t, s, func(w *world) {
		w.spreadRenewals()
		w.run(l.start)
		pod := firstPodOf(l.nodes[0])
		forecast := w.forecast(pod).DeadNode
		w.each(func(m *machine) { m.cut, m.isolated = true, l.silent }, l.nodes...)
		for range rescueWithin / time.Second {
			w.do(func() {
				resolves.Store(w.runService("kube-dns"))
				w.attacher.down = !w.runService("attacher")
				down = w.podsDown()
			})
			if down.Len() == 0 {
				break
			}
			w.run(time.Second)
		}
		moves := forecast.Result == status.Moves || forecast.Result == status.Delayed
		if len(l.nodes) == 1 && moves == down.Has(pod) {
			t.Errorf("the forecast was %+v, and %v stay down, with %+v in %+v", forecast, sets.List(down), p, l)
		}
	})
	return down
}

func behindDNS(resolves *atomic.Bool, device deviceFunc) deviceFunc {
	return func(ctx context.Context, a action) error {
		if !resolves.Load() {
			return errNoAnswer
		}
		return device(ctx, a)
	}
}

func newServicePod(service, node string, generation int) *v1.Pod {
	pod := newPod(service, node, "ReplicaSet")
	pod.Name, pod.Labels, pod.Spec.Containers[0].Name = fmt.Sprint(service, "-", generation), map[string]string{"k8s-app": service}, service
	return pod
}

// runService is the ReplicaSet of a service with one pod. It reports whether that pod works.
func (w *world) runService(service string) (works bool) {
	for _, pod := range w.pods {
		if pod.Labels["k8s-app"] == service && pod.DeletionTimestamp == nil {
			m := w.machine(pod.Spec.NodeName)
			return m.on && !m.cut
		}
	}
	for _, m := range slices.Backward(w.machines) {
		if isSchedulable(w.nodes[m.name]) {
			w.api.Add(newServicePod(service, m.name, w.steps))
			break
		}
	}
	return false
}

func (w *world) podsDown() sets.Set[string] {
	down := sets.New[string]()
	for _, pod := range w.workloads {
		if !w.runsWell(pod.Name) {
			down.Insert(pod.Name)
		}
	}
	return down
}
