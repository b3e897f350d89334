package topology

import (
	"fmt"
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"go.uber.org/goleak"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	corelisters "k8s.io/client-go/listers/core/v1"
	storagelisters "k8s.io/client-go/listers/storage/v1"
	"k8s.io/client-go/tools/cache"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const driver = "sim.example.com"

// cluster is the informer caches of Nodes and CSINodes.
type cluster struct{ nodes, csiNodes cache.Indexer }

func newCluster() *cluster {
	return &cluster{
		nodes:    cache.NewIndexer(cache.MetaNamespaceKeyFunc, cache.Indexers{}),
		csiNodes: cache.NewIndexer(cache.MetaNamespaceKeyFunc, cache.Indexers{}),
	}
}

// of parses lines of the form "name key=value,... key,...": a node's labels and its topology keys. "-" means
// no labels or no driver, "!" no Node or CSINode, and "," a driver without keys.
func of(lines ...string) *cluster {
	c := newCluster()
	for _, line := range lines {
		f := strings.Fields(line)
		if f[1] != "!" {
			c.node(f[0], f[1])
		}
		if f[2] != "!" {
			c.csiNode(f[0], f[2])
		}
	}
	return c
}

func (c *cluster) node(name, labels string) {
	if err := c.nodes.Update(&v1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: pairs(labels)}}); err != nil {
		panic(err)
	}
}

func (c *cluster) csiNode(name, keys string) {
	n := &storagev1.CSINode{ObjectMeta: metav1.ObjectMeta{Name: name}}
	n.Spec.Drivers = []storagev1.CSINodeDriver{{Name: "other.example.com", NodeID: name, TopologyKeys: []string{"other"}}}
	if keys != "-" {
		n.Spec.Drivers = append(n.Spec.Drivers, storagev1.CSINodeDriver{Name: driver, NodeID: name, TopologyKeys: strings.FieldsFunc(keys, func(r rune) bool { return r == ',' })})
	}
	if err := c.csiNodes.Update(n); err != nil {
		panic(err)
	}
}

func (c *cluster) builder(t interface {
	Helper()
	Fatal(...any)
}, strict, immediate bool) *Builder {
	t.Helper()
	b, err := New(Config{
		DriverName: driver, Strict: strict, Immediate: immediate,
		Nodes: corelisters.NewNodeLister(c.nodes), CSINodes: storagelisters.NewCSINodeLister(c.csiNodes),
	})
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// pairs reads "key=value,..."; "-" is none.
func pairs(s string) map[string]string {
	m := map[string]string{}
	if s == "-" || s == "" {
		return m
	}
	for p := range strings.SplitSeq(s, ",") {
		k, v, _ := strings.Cut(p, "=")
		m[k] = v
	}
	return m
}

// allowed parses terms "key=value|value,...", separated by ";". "-" is a term without expressions.
func allowed(s string) []v1.TopologySelectorTerm {
	if s == "" {
		return nil
	}
	var terms []v1.TopologySelectorTerm
	for t := range strings.SplitSeq(s, ";") {
		var term v1.TopologySelectorTerm
		if t != "-" {
			for e := range strings.SplitSeq(t, ",") {
				key, values, _ := strings.Cut(e, "=")
				requirement := v1.TopologySelectorLabelRequirement{Key: key}
				if values != "" {
					requirement.Values = strings.Split(values, "|")
				}
				term.MatchLabelExpressions = append(term.MatchLabelExpressions, requirement)
			}
		}
		terms = append(terms, term)
	}
	return terms
}

func format(topologies []*csi.Topology) string { return strings.Join(segments(topologies), "; ") }

func segments(topologies []*csi.Topology) []string {
	var out []string
	for _, t := range topologies {
		out = append(out, SegmentOf(t.GetSegments()).String())
	}
	return out
}

func frozen(indexers ...cache.Indexer) map[string]runtime.Object {
	out := map[string]runtime.Object{}
	for i, indexer := range indexers {
		for _, key := range indexer.ListKeys() {
			obj, _, _ := indexer.GetByKey(key)
			out[fmt.Sprint(i, key)] = obj.(runtime.Object).DeepCopyObject()
		}
	}
	return out
}

func reply(segments ...string) []*csi.Topology {
	var out []*csi.Topology
	for _, s := range segments {
		out = append(out, &csi.Topology{Segments: pairs(s)})
	}
	return out
}

func zones() *cluster {
	return of("n1 zone=a,rack=1 zone,rack", "n2 zone=a,rack=2 zone,rack", "n3 zone=b,rack=1 zone,rack")
}
