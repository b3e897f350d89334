package hold

import "testing"

func TestBlocksPublishFollowsEachChangeOfTheRecord(t *testing.T) {
	for _, step := range []struct {
		record string
		want   bool
	}{
		{evictedRecord, false}, {fencedRecord, true}, {fencedRecord, true}, {evictedRecord, false}, {"unreadable", true},
	} {
		if got := BlocksPublish(aNode(true, recorded(step.record)), driver); got != step.want {
			t.Errorf("with the record %s: got %t, want %t", step.record, got, step.want)
		}
	}
}

func TestHoldListsOnlyItsOwnVolumes(t *testing.T) {
	node := aNode(true, recorded(evictedRecord))
	if !ListsPV(node, driver, "a") || !ListsHandle(node, driver, "h-a") {
		t.Error("the held volume is not listed")
	}
	if ListsPV(node, driver, "b") || ListsHandle(node, driver, "h-b") || ListsPV(node, "other.example.com", "a") || ListsPV(nil, driver, "a") {
		t.Error("a volume is listed that is not held")
	}
}
