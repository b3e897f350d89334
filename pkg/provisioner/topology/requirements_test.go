package topology

import (
	"errors"
	"fmt"
	"hash/fnv"
	"strings"
	"testing"

	corelisters "k8s.io/client-go/listers/core/v1"
	storagelisters "k8s.io/client-go/listers/storage/v1"
	"k8s.io/client-go/tools/cache"
)

type requirementsCase struct {
	name    string
	cluster *cluster
	strict  bool
	// lazy is --immediate-topology=false.
	lazy    bool
	claim   string
	allowed string
	node    string
	// want is requisite, preferred what comes first in it; "" is no requirement.
	want, preferred string
	err             string
}

func (w requirementsCase) run(t *testing.T) {
	t.Helper()
	got, err := w.cluster.builder(t, w.strict, !w.lazy).Requirements(w.claim, allowed(w.allowed), w.node)
	if w.err != "" {
		if err == nil || !strings.Contains(err.Error(), w.err) {
			t.Fatalf("got error %v, want one that contains %q", err, w.err)
		}
		return
	}
	if err != nil {
		t.Fatal(err)
	}
	if w.want == "" {
		if got != nil {
			t.Fatalf("got %v, want no requirement", got)
		}
		return
	}
	if is := format(got.GetRequisite()); is != w.want {
		t.Errorf("requisite is\n%s, want\n%s", is, w.want)
	}
	if is := format(got.GetPreferred()); w.preferred != "" && is != w.preferred {
		t.Errorf("preferred is\n%s, want\n%s", is, w.preferred)
	}
}

func table(t *testing.T, tests []requirementsCase) {
	t.Helper()
	for _, w := range tests {
		t.Run(w.name, w.run)
	}
}

const all = "rack=1,zone=a; rack=1,zone=b; rack=2,zone=a"

func TestAllowedTopologies(t *testing.T) {
	c := zones()
	table(t, []requirementsCase{
		{name: "one expression", cluster: c, allowed: "zone=b|a", want: "zone=a; zone=b"},
		{name: "one expression, one value", cluster: c, allowed: "zone=b", want: "zone=b"},
		{name: "AND of ORs", cluster: c, allowed: "zone=a|b,rack=1|2", want: "rack=1,zone=a; rack=1,zone=b; rack=2,zone=a; rack=2,zone=b"},
		{name: "OR of terms", cluster: c, allowed: "zone=b;rack=2", want: "rack=2; zone=b"},
		{name: "overlapping terms", cluster: c, allowed: "zone=a|b;zone=b|c", want: "zone=a; zone=b; zone=c"},
		{name: "a term within another", cluster: c, allowed: "zone=a;zone=a,rack=1", want: "rack=1,zone=a; zone=a"},
		{name: "the same twice, in another order", cluster: c, allowed: "zone=a,rack=1;rack=1,zone=a", want: "rack=1,zone=a"},
		{name: "only empty terms", cluster: c, allowed: "-;-", want: ""},
		{name: "an empty term among others", cluster: c, allowed: "-;zone=a", want: "zone=a"},
		{name: "a key twice in a term", cluster: c, allowed: "zone=a|b,zone=b|c", want: "zone=b"},
		{name: "a contradiction", cluster: c, allowed: "zone=a,zone=b", err: "admit no node at all"},
		{name: "a key without values", cluster: c, allowed: "zone=", err: "admit no node at all"},
		{name: "without nodes", cluster: newCluster(), allowed: "zone=a", want: "zone=a"},
		{name: "--immediate-topology=false", cluster: c, lazy: true, allowed: "zone=a", want: "zone=a"},
		{name: "strict without a node", cluster: c, strict: true, allowed: "zone=a|b", want: "zone=a; zone=b"},
		{name: "of a product that fills memory", cluster: c, allowed: tooMany(), err: "more than 10000 segments"},
		{name: "many terms", cluster: c, allowed: strings.Repeat("zone="+strings.Repeat("a|", 4000)+"b;", 3) + "zone=a", err: "more than 10000 segments"},
	})
}

// tooMany stands for 100^6 segments.
func tooMany() string {
	var values, term []string
	for i := range 100 {
		values = append(values, fmt.Sprint(i))
	}
	for i := range 6 {
		term = append(term, fmt.Sprintf("k%d=%s", i, strings.Join(values, "|")))
	}
	return strings.Join(term, ",")
}

func TestTopologyAggregation(t *testing.T) {
	same := of("n1 zone=a zone", "n2 zone=a zone", "n3 zone=a zone")
	mixed := of("n1 zone=a zone", "n2 zone=a,rack=1 zone,rack", "n3 zone=b,rack=1 rack,zone", "n4 zone=c zone,rack")
	none := of("n1 zone=a -", "n2 zone=b !")
	keyless := of("n1 zone=a ,", "n2 zone=b -")
	partly := of("n0 zone=a zone", "n1 zone=a zone", "n2 zone=b -", "n3 zone=c !", "n4 zone=d ,", "n5 zone=e,rack=1 rack")
	more := of("n1 zone=a zone", "n2 zone=b zone", "n3 zone=c,rack=1 zone,rack", "n4 zone=d,rack=1 rack,zone,row")
	bare := of("n1 - zone", "n2 - zone")
	table(t, []requirementsCase{
		{name: "immediate: same values", cluster: same, want: "zone=a", preferred: "zone=a"},
		{name: "immediate: distinct values", cluster: zones(), want: all},
		{name: "immediate: the segments of each set of keys", cluster: mixed, want: "rack=1,zone=a; rack=1,zone=b; zone=a; zone=b; zone=c"},
		{name: "immediate: nodes with nothing in common", cluster: of("n1 zone=a zone", "n2 rack=1 rack"), want: "rack=1; zone=a"},
		{name: "immediate: keys that no node has do not count", cluster: of("n1 - rack", "n2 - rack", "n3 ! rack", "n4 zone=a zone"), want: "zone=a"},
		{name: "immediate: labels where the driver has not registered the key do not count", cluster: partly, want: "rack=1; zone=a"},
		{name: "immediate: nodes with more keys count", cluster: more, want: "rack=1,zone=c; rack=1,zone=d; zone=a; zone=b; zone=c; zone=d"},
		{name: "immediate: a driver without keys", cluster: keyless, err: "--immediate-topology=false"},
		{name: "immediate: off, and a driver without keys", cluster: keyless, lazy: true, want: ""},
		{name: "immediate: the driver is on no node", cluster: none, err: `driver "sim.example.com" is in no node's CSINode`},
		{name: "immediate: its only node is gone", cluster: of("n1 ! zone", "n2 zone=b -"), err: "is in no node's CSINode"},
		{name: "immediate: no nodes", cluster: newCluster(), err: "is in no node's CSINode"},
		{name: "immediate: no labels", cluster: bare, err: "no node of the driver has labels for all of them"},
		{name: "immediate: off", cluster: zones(), lazy: true, want: ""},
		{name: "immediate: off, and the driver is on no node", cluster: none, lazy: true, want: ""},
		{name: "immediate: an empty label value", cluster: of("n1 zone= zone"), want: "zone="},

		{name: "delayed: same values", cluster: same, node: "n1", want: "zone=a", preferred: "zone=a"},
		{name: "delayed: distinct values", cluster: zones(), node: "n3", want: all, preferred: "rack=1,zone=b; rack=2,zone=a; rack=1,zone=a"},
		{name: "delayed: the keys of the selected node", cluster: mixed, node: "n1", want: "zone=a; zone=b; zone=c", preferred: "zone=a; zone=b; zone=c"},
		{name: "delayed: nodes without one of its keys do not count", cluster: mixed, node: "n2", want: "rack=1,zone=a; rack=1,zone=b"},
		{name: "delayed: whatever --immediate-topology says", cluster: same, lazy: true, node: "n1", want: "zone=a"},
		{name: "delayed: labels where the driver has not registered the key do not count", cluster: partly, node: "n1", want: "zone=a"},
		{name: "delayed: nodes with more keys count", cluster: more, node: "n2", want: "zone=a; zone=b; zone=c; zone=d", preferred: "zone=b; zone=c; zone=d; zone=a"},
		{name: "delayed: a driver without keys", cluster: keyless, node: "n1", err: `CSINode "n1" has no topologyKeys`},
		{name: "delayed: no keys", cluster: none, node: "n1", err: `CSINode "n1" has no topologyKeys for driver "sim.example.com"`},
		{name: "delayed: no label", cluster: bare, node: "n1", err: `node "n1" lacks the labels ["zone"]`},
		{name: "delayed: one label of two", cluster: of("n1 zone=a zone,rack"), node: "n1", err: `lacks the labels ["rack"]`},
		{name: "delayed: a key that is none", cluster: of("n1 zone=a zone,-x/y/z"), node: "n1", err: `the topology key "-x/y/z", which is not a valid label key`},

		{name: "strict: same values", cluster: same, strict: true, node: "n1", want: "zone=a", preferred: "zone=a"},
		{name: "strict: distinct values", cluster: zones(), strict: true, node: "n3", want: "rack=1,zone=b", preferred: "rack=1,zone=b"},
		{name: "strict: the keys of the selected node", cluster: mixed, strict: true, node: "n2", want: "rack=1,zone=a"},
		{name: "strict: no keys", cluster: none, strict: true, node: "n1", err: "has no topologyKeys"},
		{name: "strict: no label", cluster: bare, strict: true, node: "n1", err: "lacks the labels"},
		{name: "strict: without a node", cluster: zones(), strict: true, want: all},
	})
}

func TestPreferredTopologies(t *testing.T) {
	c := zones()
	table(t, []requirementsCase{
		{name: "allowed, rotated to the selected node", cluster: c, node: "n3", allowed: "zone=a|b|c", want: "zone=a; zone=b; zone=c", preferred: "zone=b; zone=c; zone=a"},
		{name: "allowed in full, rotated", cluster: c, node: "n2", allowed: "zone=a|b,rack=1|2", want: "rack=1,zone=a; rack=1,zone=b; rack=2,zone=a; rack=2,zone=b", preferred: "rack=2,zone=a; rack=2,zone=b; rack=1,zone=a; rack=1,zone=b"},
		{name: "allowed, and the node is outside", cluster: c, node: "n3", allowed: "zone=a", err: `"n3" is at rack=1,zone=b, which none of the allowedTopologies of the class admits (zone=a)`},
		{name: "allowed by a key that is not of the driver", cluster: of("n1 zone=a,disk=ssd zone"), node: "n1", allowed: "disk=ssd", err: `keys of CSINode "n1" (zone)`},
		{name: "allowed terms are all empty", cluster: c, node: "n1", allowed: "-", want: ""},
		{name: "a class that admits nothing", cluster: c, node: "n1", allowed: "zone=", err: "admit no node at all"},
		{name: "strict: allowed", cluster: c, strict: true, node: "n3", allowed: "zone=a|b", want: "rack=1,zone=b", preferred: "rack=1,zone=b"},
		{name: "strict: the node is outside", cluster: c, strict: true, node: "n3", allowed: "zone=a", err: "none of the allowedTopologies"},
		{name: "strict: partly outside", cluster: c, strict: true, node: "n3", allowed: "zone=b,rack=2", err: "none of the allowedTopologies"},
		{name: "strict: allowed terms are all empty", cluster: c, strict: true, node: "n3", allowed: "-", want: "rack=1,zone=b"},
	})
}

// base1437, lib/issues/121: a claim whose node is gone is scheduled again, and
// only such a claim.
func TestDeletedNodeFromCache(t *testing.T) {
	tests := map[string]struct {
		cluster *cluster
		gone    bool
	}{
		"neither Node nor CSINode": {newCluster(), true},
		"no Node":                  {of("n1 ! zone"), true},
		"no CSINode":               {of("n1 zone=a !"), true},
		"no driver":                {of("n1 zone=a -"), false},
		"no label":                 {of("n1 - zone"), false},
	}
	for name, test := range tests {
		for _, strict := range []bool{true, false} {
			for _, terms := range []string{"", "zone=a"} {
				t.Run(fmt.Sprint(name, ", strict ", strict, ", allowed ", terms), func(t *testing.T) {
					_, err := test.cluster.builder(t, strict, true).Requirements("c", allowed(terms), "n1")
					if err == nil || errors.Is(err, ErrNodeGone) != test.gone {
						t.Errorf("got %v, want ErrNodeGone %v", err, test.gone)
					}
					if !strings.Contains(err.Error(), "n1") {
						t.Errorf("%v does not name the node", err)
					}
				})
			}
		}
	}
}

// base1478: each call sees the current labels and keys.
func TestNodeTopologyLabelFallback(t *testing.T) {
	c := of("n1 - zone", "n2 zone=b zone")
	b := c.builder(t, true, true)
	try := func(want, fails string) {
		t.Helper()
		got, err := b.Requirements("c", nil, "n1")
		if fails != "" {
			if err == nil || !strings.Contains(err.Error(), fails) {
				t.Fatalf("got %v, want an error that contains %q", err, fails)
			}
			return
		}
		if err != nil || format(got.GetRequisite()) != want {
			t.Fatalf("got %v, %v, want %s", got, err, want)
		}
	}
	try("", "lacks the labels")
	c.node("n1", "zone=a")
	try("zone=a", "")
	c.csiNode("n1", "zone,rack")
	try("", `lacks the labels ["rack"]`)
	c.node("n1", "zone=a,rack=7")
	try("rack=7,zone=a", "")
	c.csiNode("n1", "-")
	try("", "has no topologyKeys")
	c.csiNode("n1", "rack")
	try("rack=7", "")
	if err := c.nodes.Delete(cache.ExplicitKey("n1")); err != nil {
		t.Fatal(err)
	}
	try("", "gone")
}

func TestAConfigIsChecked(t *testing.T) {
	c := newCluster()
	nodes, csiNodes := corelisters.NewNodeLister(c.nodes), storagelisters.NewCSINodeLister(c.csiNodes)
	for name, cfg := range map[string]Config{
		"DriverName": {Nodes: nodes, CSINodes: csiNodes},
		"Nodes":      {DriverName: driver, CSINodes: csiNodes},
		"CSINodes":   {DriverName: driver, Nodes: nodes},
	} {
		if _, err := New(cfg); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("without %s: %v", name, err)
		}
	}
}

// An unknown key or value may belong to a future node.
func TestUnknownTopologyKeysReachTheDriver(t *testing.T) {
	table(t, []requirementsCase{
		{name: "unknown key", cluster: zones(), allowed: "typo=a", want: "typo=a"},
		{name: "unknown key beside a known one", cluster: zones(), allowed: "typo=a;zone=a", want: "typo=a; zone=a"},
		{name: "unknown value", cluster: zones(), allowed: "zone=new", want: "zone=new"},
		{name: "label that the driver does not report", cluster: of("n1 zone=a,region=r zone"), allowed: "region=r", want: "region=r"},
	})
}

func TestStatefulSetSpreading(t *testing.T) {
	t.Run("replicas go round", func(t *testing.T) {
		for n := 1; n <= 7; n++ {
			for i := range 50 {
				if got, want := spread(fmt.Sprintf("data-web-%d", i+1), n), (spread(fmt.Sprintf("data-web-%d", i), n)+1)%n; got != want {
					t.Errorf("replica %d of %d segments is at %d, want %d", i+1, n, got, want)
				}
			}
		}
	})
	t.Run("templates of a set agree", func(t *testing.T) {
		for i := range 9 {
			if a, b := spread(fmt.Sprintf("data-web-%d", i), 5), spread(fmt.Sprintf("my-logs-web-%d", i), 5); a != b {
				t.Errorf("replica %d has its volumes at %d and %d", i, a, b)
			}
		}
	})
	sum := func(s string, ordinal, n uint32) int {
		h := fnv.New32()
		h.Write([]byte(s))
		return int((h.Sum32() + ordinal) % n)
	}
	for claim, want := range map[string]int{
		"web":                      sum("web", 0, 5),
		"data-web":                 sum("data-web", 0, 5),
		"data-web-x":               sum("data-web-x", 0, 5),
		"data-web-0":               sum("web", 0, 5),
		"data-web-13":              sum("web", 13, 5),
		"web-3":                    sum("web", 3, 5),
		"7":                        sum("7", 0, 5),
		"data-99999999999999":      sum("data-99999999999999", 0, 5),
		"data-web-4294967295":      sum("web", 4294967295, 5),
		"data-web-":                sum("data-web-", 0, 5),
		"data-web--1":              sum("", 1, 5),
		"-3":                       sum("", 3, 5),
		"":                         sum("", 0, 5),
		"data-my-set-of-many-1234": sum("many", 1234, 5),
	} {
		t.Run("claim "+claim, func(t *testing.T) {
			if got := spread(claim, 5); got != want {
				t.Errorf("at %d, want %d", got, want)
			}
		})
	}
	if spread("x", 0) != 0 {
		t.Error("no segments, and yet one is preferred")
	}
}

func TestPreferredDependsOnTheClaimName(t *testing.T) {
	b := of("n1 zone=a zone", "n2 zone=b zone", "n3 zone=c zone").builder(t, false, true)
	seen := map[string]bool{}
	for i := range 3 {
		got, err := b.Requirements(fmt.Sprintf("data-web-%d", i), nil, "")
		if err != nil {
			t.Fatal(err)
		}
		if requisite := format(got.GetRequisite()); requisite != "zone=a; zone=b; zone=c" {
			t.Errorf("requisite is %s", requisite)
		}
		seen[format(got.GetPreferred())] = true
	}
	for _, want := range []string{"zone=a; zone=b; zone=c", "zone=b; zone=c; zone=a", "zone=c; zone=a; zone=b"} {
		if !seen[want] {
			t.Errorf("no replica prefers %s: %v", want, seen)
		}
	}
}
