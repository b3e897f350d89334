package networkfence

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// recordV1 is the record of volume a on n1, as earlier versions write it.
const recordV1 = `{"fences":[{"cidrs":["10.0.0.1/32"],"parameters":{"clusterID":"one"},"secret":{"name":"admin","namespace":"storage"}}]}`

// Each driver lifts its own fence, because their storage may differ, but only after the last is released.
func TestSharedAddressIsLiftedByTheLastDriver(t *testing.T) {
	run(t, func(f *fixture) {
		other := f.beside()
		f.mustFence("a")
		other.mustFence("other")
		f.wantWait("n1", otherDriver)
		f.wantLifted(false)
		other.mustRelease("n1")
		f.mustRelease("n1")
		f.wantLifted(true)
		other.wantLifted(true)
	})
}

func TestDriversThatLiftAtOnceDoNotWaitForEachOther(t *testing.T) {
	run(t, func(f *fixture) {
		other := f.beside()
		f.mustFence("a")
		other.mustFence("other")
		advance(time.Minute)
		var wg sync.WaitGroup
		errs := make([]error, 2)
		for i, d := range []*fixture{f, other} {
			wg.Go(func() { errs[i] = d.release("n1") })
		}
		wg.Wait()
		if errs[0] != nil && errs[1] != nil {
			f.t.Errorf("both wait: %v", errs)
		}
		for _, d := range []*fixture{f, other} {
			d.mustRelease("n1")
			d.wantLifted(true)
		}
	})
}

func TestWhichRecordsKeepAFence(t *testing.T) {
	for name, c := range map[string]struct {
		node, record string
		waits        bool
	}{
		"an earlier version's": {"n1", recordV1, true},
		"an unreadable one":    {"n1", "false", true},
		"a range":              {"n1", `{"fences":[{"cidrs":["10.0.0.0/24"]}]}`, true},
		"another node's":       {"n2", recordV1, true},
		"another address":      {"n1", `{"fences":[{"cidrs":["10.9.0.1/32"]}]}`, false},
		"not released":         {"n1", `{"fences":[{"cidrs":["10.0.0.1/32"]}],"released":false}`, true},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(f *fixture) {
				f.mustFence("a")
				if c.node == "n1" {
					f.changeNode(annotated(otherDriver, c.record))
				} else {
					f.addNode(c.node, "10.0.0.2", annotated(otherDriver, c.record))
				}
				if err := f.release("n1"); errors.Is(err, volume.ErrAddressFenced) != c.waits {
					f.t.Errorf("Unfence() = %v", err)
				}
				f.wantLifted(!c.waits)
			})
		})
	}
}

func TestFenceOutlastsAnUnfenceInFlight(t *testing.T) {
	run(t, func(f *fixture) {
		other := f.beside()
		other.mustFence("other")
		advance(time.Minute)
		other.block = make(chan struct{})
		errs := make(chan error, 2)
		go func() { errs <- other.fencer.Unfence(f.t.Context(), "n1") }()
		synctest.Wait()
		go func() { errs <- f.fencer.Fence(f.t.Context(), attachment("a")) }()
		advance(59 * time.Second)
		f.wantCalls()
		close(other.block)
		if err := errors.Join(<-errs, <-errs); err != nil {
			f.t.Fatal(err)
		}
		f.wantCalls("fence [10.0.0.1/32] map[clusterID:one] map[key:k] recorded")
	})
}

func TestFenceWithdrawsTheRelease(t *testing.T) {
	run(t, func(f *fixture) {
		other := f.beside()
		f.mustFence("a")
		other.mustFence("other")
		f.wantWait("n1", otherDriver)
		f.changeNode(ready(v1.ConditionTrue))
		f.wantRefusal("b", "responds")
		f.changeNode(ready(v1.ConditionUnknown))
		f.mustFence("b")
		other.wantWait("n1", driverName)
		other.wantLifted(false)
	})
}

func TestRecordsOfEarlierVersions(t *testing.T) {
	t.Run("are written", func(t *testing.T) {
		run(t, func(f *fixture) {
			f.mustFence("a")
			if got := f.node().Annotations[volume.NetworkFenceKey(driverName)]; got != recordV1 {
				f.t.Errorf("the record is %s", got)
			}
		})
	})
	t.Run("are lifted", func(t *testing.T) {
		run(t, func(f *fixture) {
			f.changeNode(annotated(driverName, recordV1))
			f.mustRelease("n1")
			f.wantCalls("unfence [10.0.0.1/32] map[clusterID:one] map[key:k] recorded")
			f.wantStored(0)
		})
	})
	t.Run("outlive the Node", func(t *testing.T) {
		run(t, func(f *fixture) {
			f.changeNode(annotated(driverName, recordV1))
			f.deleteNode()
			f.start()
			f.addNode("n2", "10.0.0.1")
			f.wantHeld("n2", true)
		})
	})
	t.Run("were lifted during a rollback", func(t *testing.T) {
		run(t, func(f *fixture) {
			f.mustFence("a")
			f.stop()
			f.changeNode(func(node *v1.Node) { node.Annotations, node.Spec.Taints = nil, nil })
			f.start()
			f.wantStored(0)
		})
	})
}

// A kubelet can write the annotations of its Node, but not its taints.
func TestAnnotationsOfAKubelet(t *testing.T) {
	t.Run("do not lose the fence", func(t *testing.T) {
		run(t, func(f *fixture) {
			f.mustFence("a")
			f.changeNode(func(node *v1.Node) { node.Annotations = nil })
			advance(time.Minute)
			f.mustRelease("n1")
			f.wantLifted(true)
		})
	})
	t.Run("do not lift another node's fence", func(t *testing.T) {
		run(t, func(f *fixture) {
			f.mustFence("a")
			f.deleteNode()
			f.addNode("n2", "10.0.0.2", annotated(driverName, recordV1))
			f.wantWait("n2", "node n1")
			f.wantLifted(false)
		})
	})
	t.Run("do not hold other nodes", func(t *testing.T) {
		run(t, func(f *fixture) {
			f.addNode("n2", "10.0.0.2")
			f.changeNode(annotated(driverName, `{"fences":[{"cidrs":["10.0.0.0/8"]}]}`))
			f.addNode("n3", "10.0.0.3", annotated(driverName, `{"fences":[{"cidrs":["10.0.0.4/32"]}]}`))
			f.addNode("n4", "10.0.0.4")
			f.wantHeld("n2", false)
			f.wantHeld("n4", false)
		})
	})
}
