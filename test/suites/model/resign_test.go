package model

import (
	"testing"
	"time"
)

func TestLeaderOnAFailedNodeResignsIfAStandbyOutlivesIt(t *testing.T) {
	for name, c := range map[string]struct {
		standbyOn string
		failing   []string
		resigns   bool
	}{
		"its kubelet dies":           {"n2", []string{"n1"}, true},
		"another kubelet dies":       {"n2", []string{"n3"}, false},
		"the standby's dies too":     {"n2", []string{"n1", "n2"}, false},
		"the standby is on its node": {"n1", []string{"n1"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("POD_NAME", "leader")
			replicas := func(w *world) {
				standby := newPod("leader", c.standbyOn, "ReplicaSet")
				standby.Name = "standby"
				w.api.Add(newPod("leader", "n1", "ReplicaSet"), standby)
			}
			play(t, setup{prepare: replicas}, func(w *world) {
				w.run(time.Minute)
				w.cut(c.failing...)
				w.run(30 * time.Second)
				w.do(func() {
					if w.leader.dead != c.resigns {
						t.Errorf("the leader has exited: %v, %v", w.leader.dead, w.leader.exit)
					}
				})
			})
		})
	}
}
