package app

import "testing"

func TestSidecarsDetachFenceHasTwoNames(t *testing.T) {
	for _, name := range []string{"detach", "unpublish"} {
		o := NewOptions()
		o.Failover.Fence = name
		if err := o.checkFenceChoice(); err != nil || o.fence() != unpublishFence {
			t.Errorf("--fence=%s selects %s: %v", name, o.fence().name, err)
		}
	}
}
