package failover

import (
	"testing"
)

// A pod that was deleted before it had a node gets none any more, though a finalizer may
// keep the object for ever. Nothing has to stay where it is for its sake.
func TestDeletedPodWaitsForNoNode(t *testing.T) {
	w := newWorld(append(base(), "volume other nodes=n1", "pod gone phase=Pending uses=other")...)
	if a, _ := answerTo(w.decide(), "data", "n1"); a.Action != ActionWait || a.Primary().Code != CodeLastNode {
		t.Fatalf("while the pod waits for n1: %s %v", a.Action, codes(a))
	}
	w.add("pod gone phase=Pending uses=other stop=-1h")
	if a, _ := answerTo(w.decide(), "data", "n1"); a.Action != ActionMove {
		t.Errorf("once it is deleted: %s %v", a.Action, codes(a))
	}
}
