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
