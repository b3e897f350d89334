package hacontroller

import (
	"testing"
	"time"

	"pgregory.net/rapid"
)

var t0 = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

// ready is the view of an operation on a held, Ready node with one running pod.
func ready(change ...func(*view)) view {
	v := view{now: t0, responds: true, held: true, pods: []podView{{}}, attachments: 2}
	for _, f := range change {
		f(&v)
	}
	return v
}

func deadlineIn(d time.Duration) func(*view) { return func(v *view) { v.pods[0].deadline = t0.Add(d) } }
func retryIn(d time.Duration) func(*view)    { return func(v *view) { v.pods[0].next = t0.Add(d) } }
func failed(v *view)                         { v.responds = false }
func terminating(v *view)                    { v.pods[0].terminating = true }
func noFence(v *view)                        { v.whyNotForce = ReasonNoFence }
func noPods(v *view)                         { v.pods = nil }
func written(n int) func(*view)              { return func(v *view) { v.recorded = n } }
func acked(n int) func(*view)                { return func(v *view) { v.recorded, v.fenced = 2, n } }

func TestDecide(t *testing.T) {
	unheld := func(v *view) { v.held = false }
	denied := func(v *view) { v.pods[0].deadline, v.pods[0].denied = t0, true }
	unsafe := func(v *view) { v.whyNotForce = ReasonUnsafeVolume }
	unattached := func(v *view) { v.unattached, v.attachments = true, 0 }
	stuckToo := func(v *view) { v.pods = append(v.pods, podView{eviction: eviction{deadline: t0}, terminating: true}) }
	for name, tc := range map[string]struct {
		view view
		want decision
	}{
		"nothing attached":         {ready(func(v *view) { v.attachments = 0 }), decision{step: stepWait}},
		"an attachment unknown":    {ready(func(v *view) { v.missing = true }), decision{step: stepRefuse, reason: ReasonAttachmentUnknown, wait: time.Second}},
		"a veto":                   {ready(unheld, func(v *view) { v.veto = ReasonDaemonSet }), decision{step: stepRefuse, reason: ReasonDaemonSet}},
		"the node is back":         {ready(unheld, func(v *view) { v.stale = true }), decision{step: stepWait}},
		"hold first, ready":        {ready(unheld), decision{step: stepHold}},
		"hold first, failed":       {ready(unheld, failed), decision{step: stepHold}},
		"failed without a fence":   {ready(failed, noFence), decision{step: stepRefuse, reason: ReasonNoFence}},
		"failed":                   {ready(failed), decision{step: stepRecord}},
		"failed without pods":      {ready(failed, noPods), decision{step: stepRecord}},
		"evict":                    {ready(), decision{step: stepEvict}},
		"drained":                  {ready(noPods), decision{step: stepDrained}},
		"drained and half gone":    {ready(noPods, func(v *view) { v.missing = true }), decision{step: stepDrained}},
		"stopping":                 {ready(deadlineIn(59*time.Second), terminating), decision{step: stepWait, wait: 59 * time.Second}},
		"evict again, not yet":     {ready(deadlineIn(time.Minute), retryIn(2*time.Second)), decision{step: stepWait, wait: 2 * time.Second}},
		"evict again":              {ready(deadlineIn(time.Minute), retryIn(0)), decision{step: stepEvict}},
		"eviction under way":       {ready(deadlineIn(0), func(v *view) { v.pods[0].running = true }), decision{step: stepWait}},
		"failed while evicting":    {ready(deadlineIn(time.Minute), terminating, failed), decision{step: stepRecord}},
		"overdue":                  {ready(deadlineIn(0), terminating), decision{step: stepRecord}},
		"overdue without a fence":  {ready(deadlineIn(0), terminating, noFence), decision{step: stepRefuse, reason: ReasonNotStopped}},
		"last try at the deadline": {ready(deadlineIn(0)), decision{step: stepEvict}},
		"denied":                   {ready(denied, retryIn(time.Second)), decision{step: stepWait, wait: time.Second, denied: true}},
		"denied, try again":        {ready(denied, unheld), decision{step: stepEvict, denied: true}},
		"denied, then failed":      {ready(denied, unheld, failed), decision{step: stepHold}},
		"one denied, one stuck":    {ready(denied, retryIn(time.Second), stuckToo), decision{step: stepWait, wait: time.Second}},

		"unattached":          {ready(unattached), decision{step: stepEvict}},
		"unattached and gone": {ready(unattached, unheld, noPods), decision{step: stepWait}},
		"unattached and off":  {ready(unattached, failed), decision{step: stepPods}},

		"half a record":           {ready(written(1)), decision{step: stepRecord}},
		"record without a fencer": {ready(written(2), noFence), decision{step: stepRefuse, reason: ReasonNoFence}},
		"record, hold lost":       {ready(written(2), unheld), decision{step: stepHold}},
		"fence":                   {ready(written(2)), decision{step: stepFence}},
		"half fenced":             {ready(acked(1), failed), decision{step: stepFence}},
		"no veto counts any more": {ready(acked(2), func(v *view) { v.veto = ReasonOwnerless }), decision{step: stepPods}},
		"fenced, unsafe, ready":   {ready(acked(2), unsafe), decision{step: stepEvict}},
		"fenced, unsafe, failed":  {ready(acked(2), unsafe, failed), decision{step: stepRefuse, reason: ReasonUnsafeVolume}},
		"terminating with grace":  {ready(acked(2), terminating), decision{step: stepPods}},
		"finalizers":              {ready(acked(2), terminating, func(v *view) { v.pods[0].forced = true }), decision{step: stepRefuse, reason: ReasonFinalizers}},
		"attachments":             {ready(acked(2), noPods), decision{step: stepAttachments}},
		"one deleted":             {ready(acked(2), noPods, func(v *view) { v.deleting = 1 }), decision{step: stepAttachments}},
		"all deleted":             {ready(acked(2), noPods, func(v *view) { v.deleting = 2 }), decision{step: stepWait}},
	} {
		t.Run(name, func(t *testing.T) {
			if got := decide(tc.view); got != tc.want {
				t.Errorf("decide = %+v, want %+v", got, tc.want)
			}
		})
	}
}

func TestFenceWait(t *testing.T) {
	v := ready(written(2), func(v *view) { v.nextFence = t0.Add(4 * time.Second) })
	if got := fenceWait(v); got != 4*time.Second {
		t.Errorf("waits %v for the fence, want 4s", got)
	}
	v.pods[0].next = t0.Add(time.Second)
	if got := fenceWait(v); got != time.Second {
		t.Errorf("waits %v for the eviction, want 1s", got)
	}
	v.responds = false
	if got := fenceWait(v); got != 4*time.Second {
		t.Errorf("waits %v on a failed node, want 4s", got)
	}
}

func drawView(t *rapid.T) view {
	ago := func(name string) time.Time {
		if rapid.Bool().Draw(t, name+" set") {
			return t0.Add(time.Duration(rapid.IntRange(-90, 90).Draw(t, name)) * time.Second)
		}
		return time.Time{}
	}
	v := view{
		now: t0, responds: rapid.Bool().Draw(t, "responds"), held: rapid.Bool().Draw(t, "held"),
		stale: rapid.Bool().Draw(t, "stale"), nextFence: ago("nextFence"),
		missing: rapid.Bool().Draw(t, "missing"), attachments: rapid.IntRange(0, 3).Draw(t, "attachments"),
		whyNotForce: rapid.SampledFrom([]Reason{"", "", ReasonNoFence, ReasonUnsafeVolume}).Draw(t, "whyNotForce"),
		veto:        rapid.SampledFrom([]Reason{"", "", ReasonDaemonSet}).Draw(t, "veto"),
	}
	v.unattached = v.attachments == 0 && rapid.Bool().Draw(t, "unattached")
	v.recorded = rapid.IntRange(0, v.attachments).Draw(t, "recorded")
	v.fenced = rapid.IntRange(0, v.recorded).Draw(t, "fenced")
	v.deleting = rapid.IntRange(0, v.attachments).Draw(t, "deleting")
	for range rapid.IntRange(0, 3).Draw(t, "pods") {
		p := podView{terminating: rapid.Bool().Draw(t, "terminating"), eviction: eviction{next: ago("next"), deadline: ago("deadline")}}
		p.forced = p.terminating && rapid.Bool().Draw(t, "forced")
		p.denied = p.isOverdue(t0) && rapid.Bool().Draw(t, "denied")
		v.pods = append(v.pods, p)
	}
	return v
}

func TestDecideInvariants(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		v := drawView(t)
		d := decide(v)
		violated := func(why string) { t.Fatalf("%+v decided for %+v: %s", d, v, why) }
		switch d.step {
		case stepPods:
			if v.recorded == 0 && !v.unattached || v.fenced < v.attachments || !v.held || v.whyNotForce != "" {
				violated("a pod is deleted without record, fence and hold, or against the rule")
			}
		case stepAttachments:
			if v.recorded == 0 || v.fenced < v.attachments || len(v.pods) > 0 {
				violated("an attachment is deleted under a pod or unfenced")
			}
		case stepEvict:
			if !v.responds || !v.held && !d.denied || v.recorded == 0 && (v.veto != "" || v.stale) {
				violated("a pod is evicted without a kubelet, a hold, or against a veto")
			}
		case stepRecord:
			if v.recorded > 0 {
				break
			}
			if v.whyNotForce != "" || !v.held || v.veto != "" || v.missing || v.stale || v.unattached {
				violated("a record that could not be followed")
			}
			for _, p := range v.pods {
				if v.responds && (!p.terminating || !p.isOverdue(t0)) {
					violated("a pod of a Ready node that has had no time to stop")
				}
			}
		case stepRefuse:
			if d.reason == "" {
				violated("a refusal without a reason")
			}
		}
		if d.wait < 0 {
			violated("negative wait")
		}
	})
}

// Every view of up to two attachments and one pod: what is irreversible waits
// for every fence, attachments wait for the pods, and until the record a veto
// or an unknown attachment keeps everything where it is.
func TestDecideIsSafeForEveryView(t *testing.T) {
	views := 0
	forEachView(func(v view) {
		views++
		d := decide(v)
		fenced := v.recorded > 0 && v.fenced >= v.attachments
		switch d.step {
		case stepPods:
			if !fenced {
				t.Errorf("a pod is deleted before every fence: %+v", v)
			}
		case stepAttachments:
			if !fenced || len(v.pods) > 0 {
				t.Errorf("an attachment is deleted under a pod or before every fence: %+v", v)
			}
		case stepHold, stepEvict, stepRecord, stepFence:
			if v.recorded == 0 && (v.veto != "" || v.missing) {
				t.Errorf("%s against a veto: %+v", d.step, v)
			}
		}
	})
	if views < 6_000 {
		t.Errorf("only %d views", views)
	}
}

func forEachView(f func(view)) {
	pods := [][]podView{nil, {{}}, {{terminating: true}}, {{terminating: true, forced: true}}, {{terminating: true, eviction: eviction{deadline: t0}}}}
	for bits := range 1 << 6 {
		is := func(n int) bool { return bits>>n&1 == 1 }
		for attachments := range 3 {
			for recorded := range attachments + 1 {
				for fenced := range recorded + 1 {
					for deleting := range attachments + 1 {
						for _, p := range pods {
							v := view{
								now: t0, pods: p,
								responds: is(0), held: is(1), stale: is(2), missing: is(3),
								attachments: attachments, recorded: recorded, fenced: fenced, deleting: deleting,
							}
							if is(4) {
								v.veto = ReasonDaemonSet
							}
							if is(5) {
								v.whyNotForce = ReasonUnsafeVolume
							}
							f(v)
						}
					}
				}
			}
		}
	}
}
