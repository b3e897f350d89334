package model

import (
	"fmt"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func TestLastNodeHasAMinuteToReturnFromAShortOutage(t *testing.T) {
	for _, asks := range []bool{false, true} {
		t.Run(fmt.Sprint("status is asked: ", asks), func(t *testing.T) {
			play(t, setup{}, func(w *world) {
				w.run(time.Minute)
				w.cut("n0", "n1", "n2", "n3", "n4")
				if w.run(35 * time.Second); asks {
					w.status()
				}
				for _, m := range w.machines[1:] {
					w.do(func() { w.reconnect(m) })
				}
				w.run(55 * time.Second)
				w.wantSwitched()
				w.await("n0 is fenced after all", 20*time.Second, func() bool { return w.isTainted("n0") })
			})
		})
	}
}

func TestKubeletThatReportsNotReadyStillStopsItsPod(t *testing.T) {
	for name, s := range map[string]setup{
		"cluster":         {},
		"no fence":        {sidecar: true},
		"unpublish fence": {sidecar: true, storageFence: classfence.Detach},
		"network fence":   {sidecar: true, storageFence: classfence.Network},
	} {
		t.Run(name, func(t *testing.T) {
			s.prepare = func(w *world) { w.addWorkload("db-healthy", "n0", blockDriver) }
			play(t, s, func(w *world) {
				w.run(fenceEndsWithin)
				m := w.machine("n0")
				w.do(func() { m.notReady = true; m.broken.Insert("db-0") })
				w.await("all pods have their volumes", 3*time.Minute, w.allRun)
				if m.runs["db-healthy"] == "" || len(w.storage.blocked) > 0 {
					t.Errorf("n0 runs %v, and the storage blocks %v", m.runs, w.storage.blocked)
				}
				w.wantSwitched()
			})
		})
	}
}

func TestNodeThatLostItsStorageBeforeItHungIsSwitchedOff(t *testing.T) {
	play(t, setup{}, func(w *world) {
		w.run(time.Minute)
		w.do(func() { w.machine("n1").storageLost = true })
		w.run(8 * time.Second)
		w.cut("n1")
		w.await("the pod runs elsewhere", 2*time.Minute, w.allRun)
	})
}

func TestPodThatIsCuredWhileItsNodeIsDeletedIsNeitherDownNorMoved(t *testing.T) {
	play(t, setup{}, func(w *world) {
		w.each(func(m *machine) { w.annotate(m.name, volume.AnnotationPaused, "repair"); breakMount(m) }, "n1")
		w.run(time.Minute)
		w.each(func(m *machine) { w.reboot(m); w.deleteNode(m) }, "n1")
		w.run(3 * time.Minute)
		if down := w.status().Instance.Outages; len(down) > 0 || w.evictions > 0 {
			t.Errorf("%d evictions, and down: %+v", w.evictions, down)
		}
	})
}

func TestPodThatARebootHasCuredIsNeitherDownNorMoved(t *testing.T) {
	play(t, setup{}, func(w *world) {
		w.each(func(m *machine) { w.annotate(m.name, volume.AnnotationPaused, "repair"); breakMount(m) }, "n1")
		w.run(time.Minute)
		w.each(w.reboot, "n1")
		w.run(30 * time.Second)
		w.do(func() { w.annotate("n1", volume.AnnotationPaused, "") })
		w.run(2 * time.Minute)
		if down := w.status().Instance.Outages; len(down) > 0 || w.evictions > 0 {
			t.Errorf("%d evictions, and down: %+v", w.evictions, down)
		}
	})
}
