package survey

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func (f *fixture) record(pv, value string) {
	fakeapi.Edit(f.api, "", pv, func(pv *v1.PersistentVolume) { pv.Annotations = map[string]string{status.AnnotationLastMove: value} })
}

// lastMove is a record in format version 1.
func lastMove(day int, from, pod string) string {
	return fmt.Sprintf(`{"began":"2026-01-%02[1]dT03:00:00Z","ended":"2026-01-%02[1]dT03:00:01.5Z","failure":"DeadNode","way":"Fence","from":%[2]q,"to":"n0","pods":[%[3]q]}`, day, from, pod)
}

func (f *fixture) hold(node, record string) {
	fakeapi.Edit(f.api, "", node, func(n *v1.Node) {
		n.Annotations = map[string]string{volume.HoldKey(driver): record}
		n.Spec.Taints = []v1.Taint{{Key: volume.HoldKey(driver), Effect: v1.TaintEffectNoSchedule}}
	})
}

func TestQueryNarrowsTheReport(t *testing.T) {
	for name, tc := range map[string]struct {
		q                 Query
		pods, moves, past []string
	}{
		"all":                      {Query{}, []string{"db-0", "db-1", "web-new"}, []string{"n1", "n2"}, []string{"gone", "n1"}},
		"a pod":                    {Query{Pod: "ns/db-0"}, []string{"db-0"}, nil, []string{"n1"}},
		"a pod that was renamed":   {Query{Pod: "ns/web-new"}, []string{"web-new"}, []string{"n2"}, []string{"gone"}},
		"a pod that is gone":       {Query{Pod: "ns/web-old"}, nil, []string{"n2"}, []string{"gone"}},
		"a pod of another space":   {Query{Pod: "other/db-0"}, nil, nil, nil},
		"a node":                   {Query{Node: "n0"}, []string{"db-0", "db-1"}, nil, nil},
		"a node that a pod leaves": {Query{Node: "n1"}, []string{"web-new"}, []string{"n1"}, []string{"n1"}},
		"a node that was deleted":  {Query{Node: "gone"}, nil, nil, []string{"gone"}},
	} {
		run(t, name, func(t *testing.T, f *fixture) {
			f.addPod("db-1", "n0", nil)
			f.addPod("web-new", "n1", nil)
			f.record("db-0", lastMove(1, "n1", "ns/db-0"))
			f.record("web-new", lastMove(2, "gone", "ns/web-old"))
			f.cfg.Operations = func() []move.Progress {
				return []move.Progress{{Move: status.Move{Node: "n1", Volumes: []string{"deleted"}}}, {Move: status.Move{Node: "n2", Pods: []string{"ns/web-old"}, Volumes: []string{"web-new"}}}}
			}
			f.start()
			r := f.report(tc.q)
			want(t, r.Pods, nameOf, tc.pods...)
			want(t, r.Instance.Moves, func(m status.Move) string { return m.Node }, tc.moves...)
			want(t, r.Instance.PastMoves, func(m status.PastMove) string { return m.From }, tc.past...)
		})
	}
}

func TestUnknownNodeIsAnError(t *testing.T) {
	run(t, "", func(t *testing.T, f *fixture) {
		f.start()
		if _, err := f.surveyor.Report(t.Context(), Query{Node: "n9"}); !errors.Is(err, ErrNoNode) {
			t.Errorf("error %v", err)
		}
	})
}

func TestPastMovesAreThoseOfOurVolumesNewestFirst(t *testing.T) {
	run(t, "", func(t *testing.T, f *fixture) {
		for i, record := range []string{lastMove(1, "n1", "ns/a"), lastMove(2, "n2", "ns/b"), lastMove(1, "n1", "ns/a"), "{", "null", "[]", `{"began":1,"from":"n1"}`} {
			f.addPod(fmt.Sprint("v-", i), "n0", nil)
			f.record(fmt.Sprint("v-", i), record)
		}
		f.addPod("other-0", "n0", ofOtherDriver)
		f.record("other-0", lastMove(3, "n1", "ns/other-0"))
		f.start()
		want(t, f.report(Query{}).Instance.PastMoves, func(m status.PastMove) string {
			return fmt.Sprintln(m.Began.Day(), m.Ended.Sub(m.Began), m.Failure, m.Way, m.From, m.To, m.Pods, m.Claims)
		}, "2 1.5s DeadNode Fence n2 n0 [ns/b] [ns/v-1]", "1 1.5s DeadNode Fence n1 n0 [ns/a] [ns/v-0 ns/v-2]")
	})
}

func TestEachMoveIsListedOnceWithWhatBlocksIt(t *testing.T) {
	run(t, "", func(t *testing.T, f *fixture) {
		f.addPod("db-1", "n0", optOut)
		f.addPod("db-2", "n0", optOut)
		f.addPod("db-3", "n0", nil)
		for _, handle := range []volume.Handle{"db-0", "db-1", "db-2", "db-3"} {
			f.verdicts = append(f.verdicts, volume.Verdict{
				Key: volume.Key{Handle: handle, Node: "n0"}, State: volume.StateInaccessible, Confirmed: handle != "db-3", Since: time.Now(), ConfirmedAt: time.Now(),
			})
		}
		f.cfg.Operations = func() (moves []move.Progress) {
			for _, pv := range []string{"db-0", "db-1", "db-3"} {
				moves = append(moves, move.Progress{Move: status.Move{Node: "n0", Volumes: []string{pv}, Step: status.Detaching}})
			}
			return moves
		}
		f.start()
		in := f.report(Query{}).Instance
		want(t, in.Moves, func(m status.Move) string { return fmt.Sprintln(m.Volumes, m.Step, m.Reason) },
			"[db-0] Detaching", "[db-1] Detaching OptedOut", "[db-3] Detaching", "[db-2] Refused OptedOut")
		if b := in.Breaker; fmt.Sprintln(b.State, b.Failing, b.Nodes, b.Limit) != "closed [n0] 3 1\n" {
			t.Errorf("%+v", b)
		}
	})
}

func TestHeldNodesSayWhatEndsTheHold(t *testing.T) {
	run(t, "", func(t *testing.T, f *fixture) {
		f.hold("n0", `{"time":"1999-01-01T00:00:00Z","volumes":[{"pv":"a"},{"pv":"b","fenced":true}]}`)
		f.hold("n1", `{"time":"1998-01-01T00:00:00Z","volumes":[{"pv":"a"}]}`)
		f.hold("n2", "{")
		f.start()
		want(t, f.report(Query{}).Instance.Nodes, func(n status.Node) string {
			return fmt.Sprintf("%s %d %.50s", n.Name, n.HeldSince.UTC().Year(), n.Hold)
		},
			"n0 1999 fenced volumes may still be mounted there (b); dra", "n1 1998 volumes have failed there (a); the hold ends by it", "n2 1 the record of its hold cannot be read; once the no")
	})
}

func TestHoldForAFencedAddressIsNotCalledUnreadable(t *testing.T) {
	node := &v1.Node{Spec: v1.NodeSpec{Taints: []v1.Taint{hold.Taint(driver)}}}
	if got := explainHold(hold.Of(node, driver)); !strings.HasPrefix(got, "the storage may refuse one of its addresses") {
		t.Errorf("explained as %q", got)
	}
}

func TestDestroyedMachineIsHeldNeitherInTheReportNorInTheGauge(t *testing.T) {
	run(t, "", func(t *testing.T, f *fixture) {
		f.hold("n1", "{}")
		f.hold("n2", "{}")
		fakeapi.Edit(f.api, "", "n2", func(n *v1.Node) { n.Annotations[volume.AnnotationPowerFence] = `{"destroyed":true}` })
		f.start()
		want(t, f.report(Query{}).Instance.Nodes, func(n status.Node) string { return n.Name }, "n1")
		want(t, f.gauges()[:1], strings.Clone, "held_nodes 1")
	})
}
