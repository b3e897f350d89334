package powerfence

import "testing"

func TestNewNodeDoesNotInheritADestroyedMachine(t *testing.T) {
	c, node := must(New(newConfig(t))), newNode("n0")
	c.trackDeletion(node, nil)
	asked := c.deleted.get("n0")
	if c.deleted.setDestroyed(asked); len(c.Destroyed()) != 1 {
		t.Fatal("the machine does not count as destroyed")
	}
	c.trackDeletion(nil, newNode("n0"))
	if c.deleted.setDestroyed(asked); len(c.Destroyed()) != 0 {
		t.Error("a late answer counts for the new Node")
	}
}
