package plan_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/test/kit/plantest"
)

// deadMounts lets the pods fail one after the other, each given as NAME@NODE, and returns the world in
// which the circuit breaker has just become half-open.
func deadMounts(pods ...string) *plantest.World {
	w := plantest.New("node n1", "node n2", "node n3")
	for _, pod := range pods {
		name, node, _ := strings.Cut(pod, "@")
		set := name[:strings.LastIndex(name, "-")]
		w.Add("volume "+name, fmt.Sprintf("pod %s on=%s uses=%s owner=StatefulSet/%s", name, node, name, set), "attached "+name+" "+node, "verdict "+name+" "+node)
		w.Now = w.Now.Add(time.Second)
	}
	w.Decide()
	w.Now = w.Now.Add(w.Policy.StormCooldown)
	return w
}

func movedVolumes(d plantest.Decision) (pvs []string) {
	for _, a := range d.Answers {
		if a.Action == move.Permits {
			pvs = append(pvs, a.PV)
		}
	}
	return pvs
}

// By default a StatefulSet recreates a pod only when all lower ordinals are Ready.
func TestLowestOrdinalIsMovedFirst(t *testing.T) {
	for want, pods := range map[string][]string{
		"db-0":    {"db-2@n1", "db-1@n2", "db-0@n3"},
		"my-db-9": {"my-db-10@n1", "my-db-9@n2"},
		"old-1":   {"old-2@n1", "new-0@n2", "old-1@n3"},
	} {
		if got := movedVolumes(deadMounts(pods...).Decide()); !slices.Equal(got, []string{want}) {
			t.Errorf("of %v the trial moves %v, want %s", pods, got, want)
		}
	}
}

func TestLowerOrdinalThatIsRefusedDelaysNoTrial(t *testing.T) {
	w := deadMounts("db-0@n2", "db-1@n1").Add("node n2 annotation=ha-sidecar.io/paused=repair")
	if got := movedVolumes(w.Decide()); !slices.Equal(got, []string{"db-1"}) {
		t.Errorf("the trial moves %v, want db-1", got)
	}
}

func TestOrderedStatefulSetLeavesDeadMountsInTime(t *testing.T) {
	o := newOutage(3, 0)
	o.after = map[string]string{"db-1": "db-0", "db-2": "db-1"}
	for name, node := range map[string]string{"db-2": "n0", "db-1": "n1", "db-0": "n2"} {
		o.world.Add("volume " + name)
		o.place(name, node)
		o.dead[name] = node
	}
	took := o.play(func(plantest.Decision) bool { return o.writing() == len(o.pods) })
	if want := o.world.Policy.StormCooldown + time.Minute; took > want {
		t.Errorf("all write after %s, want at most %s", took, want)
	}
}
