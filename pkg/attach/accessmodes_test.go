package attach

import (
	"fmt"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"pgregory.net/rapid"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// mixedModePVs returns three nodes, and a shared and an exclusive PersistentVolume of volume h-shared.
func mixedModePVs() []runtime.Object {
	exclusive := rwoWithHandle("exclusive", "h-shared")
	return objects(pv("shared", v1.ReadWriteMany), exclusive, node("n1"), node("n2"), node("n3"))
}

func TestExclusivePVBlocksOtherNodes(t *testing.T) {
	r := newFixture(newFakeDriver(), mixedModePVs())
	r.test(t, func(t *testing.T) {
		r.attach("shared-1", "shared", "n1")
		r.mustAttach(t, "exclusive-1", "exclusive", "n1")
		r.api.Add(va("shared-2", "shared", "n2"))
		r.advance(time.Hour)
		wantAttached(t, r, "shared-2", false)
		r.restart()
		r.advance(time.Hour)
		wantAttached(t, r, "shared-2", false)
		wantCalls(t, r, "publish h-shared id-n1")
		// The volume stays exclusive until it is unpublished.
		r.mustDetach(t, "exclusive-1")
		wantAttached(t, r, "shared-2", false)
		r.deleteVA("shared-1")
		r.advance(time.Second)
		wantAttached(t, r, "shared-2", true)
	})
}

func TestExclusivePVWaitsForOtherNodes(t *testing.T) {
	r := newFixture(newFakeDriver(), mixedModePVs())
	r.test(t, func(t *testing.T) {
		r.api.Add(va("shared-1", "shared", "n1"))
		r.attach("shared-2", "shared", "n2")
		r.api.Add(va("exclusive-1", "exclusive", "n1"))
		r.advance(time.Hour)
		wantAttached(t, r, "exclusive-1", false)
		r.attach("shared-3", "shared", "n3")
		wantAttached(t, r, "shared-3", true) // not exclusive yet
		r.deleteVA("shared-3")
		r.deleteVA("shared-2")
		r.advance(time.Second)
		wantAttached(t, r, "exclusive-1", true)
		if n := r.driver.count("publish"); n != 3 {
			t.Errorf("%d publishes, want one for each node:\n%s", n, r.driver.log())
		}
	})
}

var genMixedModeAct = rapid.Custom(func(t *rapid.T) act {
	return act{
		what: rapid.SampledFrom([]string{
			"create", "create", "create", "delete", "delete", "fence", "fault", "heal", "apifault", "restart", "wait", "wait", "wait",
		}).Draw(t, "what"),
		pv:   rapid.SampledFrom([]string{"shared", "exclusive"}).Draw(t, "pv"),
		node: rapid.SampledFrom([]string{"n1", "n2", "n3"}).Draw(t, "node"),
		nth:  rapid.IntRange(0, 5).Draw(t, "nth"),
	}
})

// checkMixedModes asserts that no other node has the volume of an attached exclusive VolumeAttachment.
func (m *machine) checkMixedModes() error {
	if err := m.driver.check(); err != nil {
		return err
	}
	for _, node := range []string{"n1", "n2", "n3"} {
		a := m.va("exclusive-" + node)
		if a == nil || !a.Status.Attached {
			continue
		}
		m.driver.mu.Lock()
		there := m.driver.there["h-shared"]
		here, n := there[a.Annotations[volume.AnnotationNodeID]], len(there)
		m.driver.mu.Unlock()
		if here && n > 1 {
			return fmt.Errorf("W1: %s is exclusive, but the volume is on %d nodes", a.Name, n)
		}
	}
	return nil
}

// convergeMixedModes heals all faults and checks that a wanted volume is attached somewhere.
func (m *machine) convergeMixedModes() error {
	m.heal()
	wanted, attached := 0, 0
	for _, node := range []string{"n1", "n2", "n3"} {
		for _, pv := range []string{"shared", "exclusive"} {
			if a := m.va(pv + "-" + node); a != nil {
				if a.DeletionTimestamp != nil {
					return fmt.Errorf("%s is still being deleted", a.Name)
				}
				wanted++
				if a.Status.Attached {
					attached++
				}
			}
		}
	}
	if wanted > 0 && attached == 0 {
		return fmt.Errorf("%d wait for one another", wanted)
	}
	return m.checkMixedModes()
}

func TestMixedAccessModesInAnyOrder(t *testing.T) {
	setUp := func() *fixture { return newFixture(newFakeDriver(), mixedModePVs()) }
	checkScripts(t, rapid.SliceOfN(genMixedModeAct, 1, 30), setUp, (*machine).checkMixedModes, (*machine).convergeMixedModes)
}
