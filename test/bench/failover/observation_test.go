package main

import (
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

func attachmentSeen(attached bool) *storagev1.VolumeAttachment {
	return &storagev1.VolumeAttachment{ObjectMeta: metav1.ObjectMeta{Name: "va"}, Status: storagev1.VolumeAttachmentStatus{Attached: attached}}
}

func nodeSeen(ready v1.ConditionStatus) *v1.Node {
	return &v1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: "node-1"},
		Status:     v1.NodeStatus{Conditions: []v1.NodeCondition{{Type: v1.NodeReady, Status: ready}}},
	}
}

func TestComplete(t *testing.T) {
	changes := []rig.Change{
		{At: at(10), Old: nodeSeen(v1.ConditionTrue), New: nodeSeen(v1.ConditionUnknown)}, // an earlier failover
		{At: at(20), Old: attachmentSeen(false), New: attachmentSeen(true)},
		{At: at(115), Old: nodeSeen(v1.ConditionTrue), New: nodeSeen(v1.ConditionFalse)},
		{At: at(118), Old: nodeSeen(v1.ConditionFalse), New: nodeSeen(v1.ConditionUnknown)},
		{At: at(120), Old: nodeSeen(v1.ConditionUnknown), New: nodeSeen(v1.ConditionUnknown)},
		{At: at(140), New: attachmentSeen(false)},
		{At: at(150), Old: attachmentSeen(false), New: attachmentSeen(true)},
		{At: at(160), Old: attachmentSeen(true), New: attachmentSeen(true)},
	}
	for _, tc := range []struct {
		name              string
		changes           []rig.Change
		poweredOff        bool
		givenUp, attached time.Time
		fails             string
	}{
		{name: "a node is powered off", changes: changes, poweredOff: true, givenUp: at(118), attached: at(150)},
		{name: "a path is lost", changes: changes, attached: at(150)},
		{name: "never attached", changes: changes[:6], poweredOff: true, fails: "attached to"},
		{name: "moved without a failure", changes: slices.Concat(changes[:2], changes[5:]), poweredOff: true, fails: "node-1 was not seen to fail"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			s := []observation{{pod: "db-0", from: "node-1", attachment: "va", begun: at(100)}}
			err := complete(tc.changes, s, tc.poweredOff)
			if tc.fails != "" {
				if err == nil || !strings.Contains(err.Error(), tc.fails) {
					t.Fatalf("error %v, want one with %q", err, tc.fails)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			if !s[0].givenUp.Equal(tc.givenUp) || !s[0].attached.Equal(tc.attached) {
				t.Errorf("givenUp %v attached %v, want %v and %v", s[0].givenUp, s[0].attached, tc.givenUp, tc.attached)
			}
		})
	}
}
