package hold

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	driver        = "csi.example.com"
	evictedRecord = `{"bootID":"boot-1","volumes":[{"pv":"a","handle":"h-a"}]}`
	fencedRecord  = `{"bootID":"boot-1","volumes":[{"pv":"a","handle":"h-a","fenced":true}]}`
)

// aNode returns a node in its first boot, with a taint that is not ours.
func aNode(ready bool, edits ...func(*v1.Node)) *v1.Node {
	node := &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "uid-n1"}}
	node.Spec.Taints = []v1.Taint{{Key: "dedicated", Effect: v1.TaintEffectNoSchedule}}
	node.Status.NodeInfo.BootID = "boot-1"
	node.Status.Conditions = []v1.NodeCondition{{Type: v1.NodeReady, Status: v1.ConditionUnknown}}
	if ready {
		node.Status.Conditions[0].Status = v1.ConditionTrue
	}
	for _, edit := range edits {
		edit(node)
	}
	return node
}

func annotated(key, value string) func(*v1.Node) {
	return func(n *v1.Node) { metav1.SetMetaDataAnnotation(&n.ObjectMeta, key, value) }
}

func recorded(value string) func(*v1.Node) { return annotated(volume.HoldKey(driver), value) }

func tainted(n *v1.Node) { n.Spec.Taints = WithTaint(n, driver) }

func use(n *v1.Node) { n.Status.VolumesInUse = []v1.UniqueVolumeName{volume.UniqueName(driver, "h-a")} }

func TestOf(t *testing.T) {
	type answers struct{ lists, covers, coversFenced, blocks, canYield bool }
	boot := func(id string) func(*v1.Node) { return func(n *v1.Node) { n.Status.NodeInfo.BootID = id } }
	fenced := answers{lists: true, covers: true, coversFenced: true, blocks: true}
	for name, tc := range map[string]struct {
		node *v1.Node
		want answers
	}{
		"no Node":         {},
		"only the taint":  {node: aNode(true, tainted)},
		"only the record": {aNode(true, recorded(fencedRecord)), answers{lists: true, blocks: true}},
		"unreadable":      {aNode(true, tainted, recorded("")), answers{blocks: true}},
		"evicted":         {aNode(true, tainted, recorded(evictedRecord)), answers{lists: true, covers: true, canYield: true}},
		"fenced":          {aNode(true, tainted, recorded(fencedRecord)), fenced},
		"unknown boot":    {aNode(true, tainted, recorded(fencedRecord), boot("")), fenced},
		"rebooted":        {aNode(true, tainted, recorded(fencedRecord), boot("boot-2")), answers{lists: true, covers: true, blocks: true}},
	} {
		h, pvs := Of(tc.node, driver), []string{"a"}
		if got := (answers{h.Lists("a"), h.Covers(pvs), h.CoversAsFenced(pvs), BlocksPublish(tc.node, driver), h.CanReleaseEarly()}); got != tc.want {
			t.Errorf("%s: got %+v, want %+v", name, got, tc.want)
		}
	}
}
