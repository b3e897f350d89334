package app

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/election/coverage"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func (f *clusterFixture) declareOff() {
	fakeapi.Edit(f.api, "", "n1", func(node *v1.Node) {
		node.Spec.Taints = []v1.Taint{{Key: v1.TaintNodeOutOfService, Effect: v1.TaintEffectNoExecute}}
	})
}

func TestDriverIsLeftToItsSidecarWhileThatRenewsItsLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const lease = "ha-sidecar-block-example-com"
		f := newClusterFixture(t)
		f.installRoles("ours", "vendor")
		f.keepRenewing("vendor", lease)
		f.start("--failover-mode=enforce")
		f.hangNode()
		f.declareOff()
		f.wait(coverage.GoneAfter)
		f.stopRenewing(lease)
		f.wait(coverage.GoneAfter - 10*time.Second)
		f.wantEvents(1, "", "DriverLeftToSidecar", "in namespace vendor")
		for _, action := range f.api.Actions() {
			if verb := action.GetVerb(); verb != "get" && verb != "list" && verb != "watch" {
				t.Errorf("beside the sidecar: %s %s", verb, action.GetResource().Resource)
			}
		}
		f.wait(time.Minute)
		f.wantEvents(1, "DriverCovered", "ForceDeleted")
	})
}

func TestOnlyTheSelectedDriversAreCoveredAsTheyComeAndGo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newClusterFixture(t)
		f.start("--failover-mode=enforce", "--drivers=files.example.com")
		f.hangNode()
		f.declareOff()
		f.wait(time.Minute)
		if f.wantEvents(1, "", "Warning DriverUnknown"); !f.podExists() {
			t.Error("the pod of another driver was moved")
		}
		f.api.Add(&storagev1.CSIDriver{ObjectMeta: named("", "Files.example.com")})
		f.wait(time.Minute)
		f.wantEvents(1, "DriverCovered", "DriverUnknown")
		fakeapi.Delete[storagev1.CSIDriver](f.api, "", "Files.example.com")
		f.wait(time.Minute)
		f.wantEvents(2, "DriverUnknown")
	})
}

func TestYoungerOfTwoClustersExits(t *testing.T) {
	for name, c := range map[string]struct {
		namespace        string
		created, renewed time.Duration
		exits            bool
	}{
		"the other is older":              {"theirs", -time.Hour, 0, true},
		"the other is younger":            {"a", time.Second, 0, false},
		"the other is older, and is gone": {"a", -time.Hour, -coverage.GoneAfter - time.Second, false},
		"as old, and first by name":       {"a", 0, 0, true},
		"as old, and last by name":        {"theirs", 0, 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, other := newClusterFixture(t), renewedLease(c.namespace, clusterLease)
				other.CreationTimestamp.Time, other.Spec.RenewTime.Time = time.Now().Add(c.created), time.Now().Add(c.renewed)
				f.keepRenewing("ours", clusterLease)
				f.installRoles("ours", c.namespace)
				f.api.Add(other)
				f.start()
				if exits := len(f.ended) > 0; exits != c.exits {
					t.Fatalf("exits: %t", exits)
				}
				if want := "already runs in namespace " + c.namespace; c.exits && !strings.Contains((<-f.ended).Error(), want) {
					t.Errorf("the error lacks %q", want)
				}
			})
		})
	}
}

func TestSidecarStatesWhatIsInEffect(t *testing.T) {
	for flags, want := range map[string]string{
		"":                                       "observe none",
		"--failover-mode=enforce --fence=detach": "enforce detach",
		"--failover-mode=enforce --fence=network":      "enforce none", // the driver does not serve it
		"--failover-mode=off --fence=detach":           "off none",
		"--controllers=health,failover --fence=detach": "off none",
		"--controllers=resizer":                        "off none",
	} {
		r := sidecarReporter(t, strings.Fields(flags)...)
		if got := r.built.statement(r.opts); got.Mode+" "+got.Fence != want {
			t.Errorf("%s: %+v, want %s", flags, got, want)
		}
	}
}
