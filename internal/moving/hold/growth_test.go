package hold

import (
	"fmt"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/growth"
)

// fullNode is a dead node that is held for the volumes of its pods.
type fullNode struct {
	node    *v1.Node
	volumes []volume.HeldVolume
	// ofPods has the names of each pod's PersistentVolumes.
	ofPods [][]string
}

// newFullNode gives each pod one to three volumes, which are all fenced.
func newFullNode(b *testing.B, pods int) fullNode {
	full := fullNode{ofPods: make([][]string, pods)}
	for pod := range pods {
		for range 1 + pod%3 {
			pv := fmt.Sprintf("pvc-%08x-4c1e-4b7a-9d3f-6a2b8c0e5f17", len(full.volumes))
			full.ofPods[pod] = append(full.ofPods[pod], pv)
			full.volumes = append(full.volumes, volume.HeldVolume{PV: pv, Handle: volume.Handle("h-" + pv), Fenced: true})
		}
	}

	record, err := volume.HoldRecord{Time: metav1.Now(), BootID: "boot-1", Volumes: full.volumes}.Encode()
	if err != nil {
		b.Fatal(err)
	}
	full.node = aNode(false, tainted, recorded(record))
	return full
}

// BenchmarkGrowth reads the hold of a dead node once, and asks it what the move of each pod does.
func BenchmarkGrowth(b *testing.B) {
	allClean := Evidence{Clean: func(volume.Handle, string, time.Time) bool { return true }}
	waiting := &v1.Pod{Status: v1.PodStatus{Phase: v1.PodPending}}

	for _, question := range []struct {
		name string
		ask  func(h Hold, pvs []string) bool
	}{
		{"each pod is covered", func(h Hold, pvs []string) bool { return h.CoversAsFenced(pvs) }},
		{"each pod has left nothing", func(h Hold, pvs []string) bool { return h.IsCleanOf(pvs[0], allClean) }},
		{"each pod is kept from starting", func(h Hold, pvs []string) bool {
			return h.KeepsFromStarting(waiting, volume.OneDriver(driver), volume.Handle("h-"+pvs[0]))
		}},
	} {
		growth.Compare(b, question.name, 110, func(pods int) func() {
			full := newFullNode(b, pods)
			return func() {
				h := Of(full.node, driver)
				for _, pvs := range full.ofPods {
					if !question.ask(h, pvs) {
						b.Fatalf("the answer for %s is no", pvs)
					}
				}
			}
		})
	}

	growth.Compare(b, "the attacher reads it for each volume", 110, func(pods int) func() {
		full := newFullNode(b, pods)
		return func() {
			full.node.Name += "x" // so that each run parses the record
			for range full.volumes {
				if !BlocksPublish(full.node, driver) {
					b.Fatal("the node may get a volume")
				}
			}
		}
	})

	growth.Compare(b, "all volumes are added", 110, func(pods int) func() {
		full := newFullNode(b, pods)
		return func() {
			if patch, err := Of(aNode(false), driver).Extend(full.volumes, metav1.Now()); patch == nil {
				b.Fatalf("no patch: %v", err)
			}
		}
	})
}
