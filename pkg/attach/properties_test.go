package attach

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"pgregory.net/rapid"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// act is one action of a script. Scripts are drawn in advance, outside the synctest bubble.
type act struct {
	what     string
	pv, node string
	nth      int
}

func (a act) String() string { return fmt.Sprintf("%s %s %s %d", a.what, a.pv, a.node, a.nth) }

func (a act) va() string { return a.pv + "-" + a.node }

var genAct = rapid.Custom(func(t *rapid.T) act {
	return act{
		what: rapid.SampledFrom([]string{
			"create", "create", "create", "delete", "delete", "fence", "fault", "fault", "heal", "apifault", "restart",
			"wait", "wait", "wait", "node gone", "node back", "strip", "touch", "hold", "lift", "lose", "list fault",
		}).Draw(t, "what"),
		pv:   rapid.SampledFrom([]string{"a", "shared"}).Draw(t, "pv"),
		node: rapid.SampledFrom([]string{"n1", "n2", "n3"}).Draw(t, "node"),
		nth:  rapid.IntRange(0, 6).Draw(t, "nth"),
	}
})

var faults = []behaviour{
	{err: errTimeout, effect: true}, {err: errTimeout}, {err: errRefused}, {err: errAborted},
	{takes: time.Hour, effect: true}, {takes: 3 * time.Second, effect: true}, {takes: time.Hour, late: 10 * time.Second},
}

var pauses = []time.Duration{0, time.Millisecond, 500 * time.Millisecond, 5 * time.Second, 20 * time.Second, 6 * time.Minute}

// machine runs a script.
type machine struct {
	*fixture
	pending []chan struct{}
}

func (m *machine) do(a act) {
	switch a.what {
	case "create":
		if m.va(a.va()) == nil {
			m.api.Add(va(a.va(), a.pv, a.node))
		}
	case "delete":
		m.deleteVA(a.va())
	case "fence":
		m.startFence(a)
	case "fault":
		m.driver.set(faults[a.nth%len(faults)])
	case "heal":
		m.driver.set(healthy)
		m.api.SetFault(nil)
	case "apifault":
		n := 0
		m.onPatch(func(_, _ string) (error, error) {
			n++
			switch (n + a.nth) % 4 {
			case 0:
				return errAborted, nil
			case 1:
				return nil, errAborted
			default:
				return nil, nil
			}
		})
	case "restart":
		m.restart()
	case "wait":
		m.advance(pauses[a.nth%len(pauses)])
	case "node gone":
		fakeapi.Delete[v1.Node](m.api, "", a.node)
		fakeapi.Delete[storagev1.CSINode](m.api, "", a.node)
	case "node back":
		m.nodeBack(a.node, fmt.Sprintf("-%d", a.nth))
	case "strip", "touch":
		m.touch(a)
	case "hold":
		m.tryHold(a.node, volume.Handle("h-"+a.pv))
	case "lift":
		m.tryHold(a.node)
	case "lose":
		m.lose(a)
	case "list fault":
		m.driver.setList(listFaults[a.nth%len(listFaults)])
	}
}

// listFaults are a failing list, an empty list, and no fault.
var listFaults = []func(context.Context, publications) (publications, error){
	func(context.Context, publications) (publications, error) { return nil, errTimeout },
	func(context.Context, publications) (publications, error) { return publications{}, nil },
	nil,
}

// lose lets the storage forget a publication by itself.
func (m *machine) lose(a act) {
	if attachment := m.va(a.va()); attachment != nil {
		m.driver.alter("unpublish", "h-"+a.pv, attachment.Annotations[volume.AnnotationNodeID])
	}
}

func (m *machine) tryHold(node string, handles ...volume.Handle) {
	if fakeapi.Get[v1.Node](m.api, "", node) != nil {
		m.hold(node, handles...)
	}
}

func (m *machine) nodeBack(node, suffix string) {
	if fakeapi.Get[v1.Node](m.api, "", node) != nil {
		return
	}
	m.api.Add(&v1.Node{ObjectMeta: csiNode(node, "").ObjectMeta})
	m.api.Add(csiNode(node, "id-"+node+suffix))
}

// touch edits a VolumeAttachment. It strips our finalizer only while the controller is idle, and lets it
// react: a publication that is neither in the API nor in memory cannot be tracked.
func (m *machine) touch(a act) {
	if m.va(a.va()) == nil {
		return
	}
	if a.what == "strip" {
		m.advance(time.Minute)
	}
	stripped := false
	fakeapi.TryEdit(m.api, "", a.va(), func(attachment *storagev1.VolumeAttachment) {
		if attachment.Labels == nil {
			attachment.Labels = map[string]string{}
		}
		attachment.Labels["touched"] = fmt.Sprint(a.nth)
		if a.what == "strip" && attachment.DeletionTimestamp == nil && attachment.Status.Attached {
			attachment.Finalizers = nil
		}
		stripped = a.what == "strip" && len(attachment.Finalizers) == 0
	})
	if stripped {
		m.deleteVA(a.va())
		m.driver.set(healthy)
		m.api.SetFault(nil)
		m.advance(time.Hour)
	}
}

// startFence does what hacontroller does: record, Fence, and, once it is
// acknowledged, the deletion.
func (m *machine) startFence(a act) {
	if m.va(a.va()) == nil {
		return
	}
	attachment := m.addFenceRecord(a.va())
	if attachment == nil {
		return // already deleted
	}
	c, done := m.c, make(chan struct{})
	m.pending = append(m.pending, done)
	go func() {
		defer close(done)
		ctx, cancel := context.WithTimeout(context.Background(), 40*time.Second)
		defer cancel()
		id := attachment.Annotations[volume.AnnotationNodeID]
		if c.Fence(ctx, attachment) == nil {
			if live := m.va(a.va()); live == nil || live.UID == attachment.UID {
				if id != "" && m.driver.has("h-"+a.pv, id) {
					m.driver.mu.Lock()
					m.driver.violations = append(m.driver.violations, "acknowledged fence of "+a.va()+" and the volume is there")
					m.driver.mu.Unlock()
				}
			}
		}
		m.deleteVA(a.va())
	}()
}

// check holds at any time.
func (m *machine) check() error {
	if err := errors.Join(m.driver.check(), m.c.ledger.checkWorld()); err != nil {
		return err
	}
	m.driver.mu.Lock()
	defer m.driver.mu.Unlock()
	if n := len(m.driver.there["h-a"]); n > 1 {
		return fmt.Errorf("W1: the exclusive volume is on %d nodes", n)
	}
	return nil
}

// heal ends all faults and lets everything come to rest.
func (m *machine) heal() {
	m.driver.set(healthy)
	m.driver.setList(nil)
	m.api.SetFault(nil)
	for _, n := range []string{"n1", "n2", "n3"} {
		m.nodeBack(n, "-last")
		m.hold(n)
	}
	for _, done := range m.pending {
		<-done
	}
	m.advance(2 * time.Hour)
}

// converge heals all faults and checks that the actual state reaches the desired state.
func (m *machine) converge() error {
	m.heal()
	if err := m.check(); err != nil {
		return err
	}
	for _, pv := range []string{"a", "shared"} {
		if err := m.checkVolume(pv); err != nil {
			return err
		}
	}
	return nil
}

func (m *machine) checkVolume(pv string) error {
	wanted, attached := 0, 0
	for _, node := range []string{"n1", "n2", "n3"} {
		a := m.va(pv + "-" + node)
		if a == nil {
			continue
		}
		if a.DeletionTimestamp != nil {
			return fmt.Errorf("%s is still being deleted: %v", a.Name, a.Status.DetachError)
		}
		wanted++
		id := a.Annotations[volume.AnnotationNodeID]
		if a.Status.Attached {
			attached++
			if !slices.Contains(a.Finalizers, finalizer) || !m.driver.has("h-"+pv, id) {
				return fmt.Errorf("I5: %s says attached: %v %q", a.Name, a.Finalizers, id)
			}
		}
	}
	want := wanted
	if pv == "a" {
		want = min(wanted, 1)
	}
	m.driver.mu.Lock()
	defer m.driver.mu.Unlock()
	if there := len(m.driver.there["h-"+pv]); attached != want || there != want {
		return fmt.Errorf("%s: %d wanted, %d attached, on %d nodes %v", pv, wanted, attached, there, m.driver.there["h-"+pv])
	}
	return nil
}

// checkScripts runs random scripts. It checks invariant after each action, and converged at the end.
func checkScripts(t *testing.T, scripts *rapid.Generator[[]act], setUp func() *fixture, invariant, converged func(*machine) error) {
	rapid.Check(t, func(rt *rapid.T) {
		script, m := scripts.Draw(rt, "script"), &machine{fixture: setUp()}
		var err error
		synctest.Test(t, func(*testing.T) {
			m.start()
			defer func() { m.stop() }()
			for _, a := range script {
				m.do(a)
				if err = invariant(m); err != nil {
					break
				}
			}
			err = errors.Join(err, converged(m))
		})
		if err != nil {
			rt.Fatalf("%v\nscript: %q\ncalls:\n%s", err, script, m.driver.log())
		}
	})
}

// TestAnyOrder runs scripts of everything that people, nodes, the API and the
// driver may do, in any order, against the driver's own record of the truth.
func TestAnyOrder(t *testing.T) {
	setUp := func() *fixture {
		return newListingFixture(newFakeDriver("h-a"), func(cfg *Config) { cfg.DetachOrphans = true },
			rwo("a"), pv("shared", v1.ReadWriteMany), node("n1"), node("n2"), node("n3"))
	}
	checkScripts(t, rapid.SliceOfN(genAct, 1, 40), setUp, (*machine).check, (*machine).converge)
}
