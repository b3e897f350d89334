package networkfence

import (
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// report writes the network that the monitor of a node has found.
func (f *fixture) report(node, network string) {
	f.client.Add(&storagev1.CSINode{ObjectMeta: metav1.ObjectMeta{
		Name: node, Annotations: map[string]string{volume.NodeReportKey(driverName): `{"network":{` + network + `}}`},
	}})
	synctest.Wait()
}

func TestFenceBlocksEveryAddressOfTheNode(t *testing.T) {
	const bridged, both = `"bootID":"boot-1","interfaces":["10.0.0.1","10.244.1.1","172.17.0.1"]`, "10.0.0.1/32 10.244.1.1/32"
	for name, c := range map[string]struct {
		report, sample, want, refusal string
		protected                     bool
	}{
		"the sample is the uplink's":   {report: bridged, sample: "10.0.0.1", want: both, protected: true},
		"the sample is the bridge's":   {report: bridged, sample: "10.244.1.1", want: both, protected: true},
		"the kernel has the sample":    {report: bridged + `,"clients":["10.0.0.1"]`, want: both, protected: true},
		"no sample":                    {report: bridged, want: both},
		"only a sample":                {sample: "10.0.0.1", want: "10.0.0.1/32"},
		"behind NAT":                   {report: bridged + `,"clients":["192.0.2.1"]`, want: both + " 192.0.2.1/32"},
		"a report of an earlier boot":  {report: `"bootID":"boot-0","interfaces":["10.244.1.1"]`, sample: "10.0.0.1", want: both},
		"a report of a range":          {report: `"bootID":"boot-1","interfaces":["10.0.0.1","192.0.2.0/24"]`, want: "10.0.0.1/32"},
		"seen at every node's address": {report: bridged, sample: "172.17.0.1", refusal: "node n2"},
		"nothing, where n2 has two":    {refusal: "n1=ADDRESS"},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(f *fixture) {
				f.addNode("n2", "10.0.0.2")
				f.report("n2", `"interfaces":["10.0.0.2","10.244.2.1","172.17.0.1"]`)
				f.publish(driverName, "NODE", "n2", "10.244.2.1")
				if c.report != "" {
					f.report("n1", c.report)
				}
				if c.sample != "" {
					f.publish(driverName, "NODE", "n1", c.sample)
				}
				if c.refusal != "" {
					f.wantRefusal("a", c.refusal)
					f.wantCalls()
					return
				}
				f.mustFence("a")
				f.wantCalls("fence [" + c.want + "] map[clusterID:one] map[key:k] recorded")
				f.wantHeld("n2", false)
				pods := []status.Pod{{Node: "n1", DeadNode: status.Outcome{Result: status.Moves, Way: status.Fence}}}
				if move.Qualify(pods, f.fencer.Caveats()); pods[0].DeadNode.Protected() != c.protected {
					f.t.Errorf("the forecast is %+v", pods[0].DeadNode)
				}
			})
		})
	}
}

func TestEverySampleOfABootIsBlocked(t *testing.T) {
	run(t, func(f *fixture) {
		for _, sample := range []string{"10.244.1.1", "10.244.1.0"} {
			f.publish(driverName, "NODE", "n1", sample)
			advance(2 * time.Minute)
		}
		f.mustFence("a")
		f.wantCalls("fence [10.0.0.1/32 10.244.1.0/32 10.244.1.1/32] map[clusterID:one] map[key:k] recorded")
	})
}

func TestBegunFenceGainsAnAddressThoughTheNodeResponds(t *testing.T) {
	run(t, func(f *fixture) {
		f.mustFence("a")
		f.calls = nil
		f.changeNode(ready(v1.ConditionTrue))
		f.report("n1", `"interfaces":["10.244.1.1"]`)
		f.mustFence("a")
		f.wantCalls("fence [10.0.0.1/32 10.244.1.1/32] map[clusterID:one] map[key:k] recorded")
	})
}

func TestNodeWithTheBridgeAddressOfADeletedOneIsHeld(t *testing.T) {
	run(t, func(f *fixture) {
		f.report("n1", `"interfaces":["10.244.1.1"]`)
		f.mustFence("a")
		f.deleteNode()
		f.addNode("n2", "10.0.0.2")
		f.report("n2", `"interfaces":["10.244.1.1"]`)
		advance(time.Minute)
		f.wantHeld("n2", true)
	})
}

func TestNodeThatConnectsFromASharedAddressIsNotFenced(t *testing.T) {
	for name, c := range map[string]struct{ source, sample, want, refusal string }{
		"every node has it":    {source: "10.77.0.250", sample: "10.0.0.1", refusal: "node n2 has too"},
		"it is link-local":     {source: "169.254.20.10", sample: "10.0.0.1", refusal: "link-local"},
		"it is an IPv6 one":    {source: "fd00::250", sample: "10.0.0.1", refusal: "node n2 has too"},
		"NAT replaces it":      {source: "169.254.0.2", sample: "100.64.0.6", want: "10.0.0.1/32 100.64.0.6/32"},
		"it is the node's own": {source: "10.0.0.100", sample: "10.0.0.1", want: "10.0.0.1/32 10.0.0.100/32"},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(f *fixture) {
				f.addNode("n2", "10.0.0.2")
				f.report("n2", `"interfaces":["10.0.0.2","10.77.0.250","fd00::250"]`)
				f.report("n1", `"bootID":"boot-1","interfaces":["10.0.0.1","10.77.0.250","fd00::250"],"sources":["`+c.source+`"]`)
				f.publish(driverName, "NODE", "n1", c.sample)
				advance(2 * time.Minute)
				if err := f.fencer.Reaches(f.node(), persistentVolume("a", driverName, "one").Spec.CSI); (err == nil) != (c.refusal == "") {
					f.t.Errorf("the forecast has the obstacle %v", err)
				}
				if c.refusal != "" {
					f.wantRefusal("a", c.refusal)
					f.wantCalls()
					return
				}
				f.mustFence("a")
				f.wantCalls("fence [" + c.want + "] map[clusterID:one] map[key:k] recorded")
			})
		})
	}
}

func TestSampleOfAnEarlierBootCountsUntilItIsReplaced(t *testing.T) {
	for next, want := range map[string]string{"10.9.0.1": "10.0.0.1/32 10.9.0.1/32", "10.9.0.2": "10.0.0.1/32 10.9.0.2/32"} {
		run(t, func(f *fixture) {
			f.publish(driverName, "NODE", "n1", "10.9.0.1")
			advance(2 * time.Minute)
			f.changeNode(machine("machine-n1", "boot-2"))
			advance(3 * time.Minute)
			f.publish(driverName, "NODE", "n1", next)
			f.mustFence("a")
			f.wantCalls("fence [" + want + "] map[clusterID:one] map[key:k] recorded")
		})
	}
}

func TestNodeCountsAsCutOffUntilItsRelease(t *testing.T) {
	run(t, func(f *fixture) {
		f.mustFence("a")
		if synctest.Wait(); !f.fencer.CutOffNodes()["n1"] {
			f.t.Error("the fence does not count as acknowledged")
		}
		if f.mustRelease("n1"); len(f.fencer.CutOffNodes()) > 0 {
			f.t.Error("the node still counts as cut off")
		}
	})
}
