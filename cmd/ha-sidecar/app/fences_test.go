package app

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spf13/pflag"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/csiclienttest"
)

// This file has all of two fences that no other code knows.

func addFence(t *testing.T, row *fenceKind) {
	before := fenceTable
	fenceTable = append(slices.Clone(before), row)
	t.Cleanup(func() { fenceTable = before })
}

// cable is a storage fence that is acknowledged once the test has read the node's name.
type cable chan string

func (c cable) Fence(ctx context.Context, va *storagev1.VolumeAttachment) error {
	select {
	case c <- va.Spec.NodeName:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (cable) Unfence(context.Context, string) error { return nil }

func TestStorageFenceIsOneFileAndOneRow(t *testing.T) {
	socket := csiclienttest.Start(t).Path
	synctest.Test(t, func(t *testing.T) {
		f, pulled := newClusterFixture(t), make(cable)
		addFence(t, &fenceKind{name: "cable", scope: volume.ScopeVolume, besideDriver: func(_ deps, _ *controllers, f *fence) error {
			f.fencer = pulled
			return nil
		}})
		f.startSidecar(socket, "--failover-mode=enforce", "--fence=cable", "--require-proof=false")
		f.hangNode()
		if f.wait(20 * time.Second); !f.podExists() {
			t.Fatal("the pod has left before the fence was acknowledged")
		}
		select {
		case node := <-pulled:
			if f.wait(10 * time.Second); node != "n1" || f.podExists() {
				t.Errorf("%s is fenced, and the pod exists: %t", node, f.podExists())
			}
		default:
			t.Errorf("no node is fenced")
		}
	})
}

// janitorFence is a machine fence that declares n1 off when failover asks for that.
func janitorFence(f *clusterFixture) *fenceKind {
	var onDuty bool
	return &fenceKind{
		name: "janitor", scope: volume.ScopeMachine,
		addFlags: func(_ *Options, fs *pflag.FlagSet) { fs.BoolVar(&onDuty, "janitor", false, "") },
		selected: func(*Options) bool { return onDuty },
		inCluster: func(_ deps, c *controllers, built *fence) error {
			built.tasks = []task{{name: "janitor", run: func(ctx context.Context) error {
				wait.Until(func() {
					if slices.Contains(c.decider.NodesWithOrder(plan.SwitchMachineOff), "n1") {
						f.declareOff()
					}
				}, time.Second, ctx.Done())
				return nil
			}}}
			return nil
		},
	}
}

func TestMachineFenceIsOneFileAndOneRow(t *testing.T) {
	for _, selected := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			f := newClusterFixture(t)
			addFence(t, janitorFence(f))
			f.start("--failover-mode=enforce", fmt.Sprint("--janitor=", selected))
			f.hangNode()
			if f.wait(time.Minute); f.podExists() == selected {
				t.Errorf("with --janitor=%t the pod exists: %t", selected, selected)
			}
		})
	}
}
