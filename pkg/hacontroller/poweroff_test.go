package hacontroller

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// shutDown stops the machine on a platform that cannot hibernate it.
func shutDown(n *v1.Node) {
	n.Spec.ProviderID = "hcloud://1"
	n.Spec.Taints = append(n.Spec.Taints, v1.Taint{Key: "node.cloudprovider.kubernetes.io/shutdown", Effect: v1.TaintEffectNoSchedule})
}

// wantMessage checks that an event begins with prefix, and that all such events contain part.
func (w *cluster) wantMessage(prefix, part string) {
	w.t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	if countPrefix(w.events, prefix) == 0 || slices.ContainsFunc(w.events, func(e string) bool { return strings.HasPrefix(e, prefix) && !strings.Contains(e, part) }) {
		w.t.Errorf("events %q, want %q with %q", w.events, prefix, part)
	}
}

// A machine that counts as off may be hibernated, and write its page cache when it resumes.
func TestDeclaredFenceIsCalledThoughTheMachineIsOff(t *testing.T) {
	for name, with := range map[string]func(*fakeFencer) Option{
		"unpublish": func(f *fakeFencer) Option { return WithFencer(f) },
		"network":   func(f *fakeFencer) Option { return WithFence(volume.ScopeDriver, &fakeNetworkFencer{fakeFencer: f}) },
	} {
		runCase(t, name, func(t *testing.T) {
			s := newFixture(t, aNode(false, shutDown), []string{"a"}, aPod("p", "a"))
			s.fencer.hang = make(chan struct{})
			s.start(with(s.fencer))
			s.signal("a")
			advance(5 * time.Second)
			s.exists("p", true)
			close(s.fencer.hang)
			synctest.Wait()
			s.wantWrites(1, "fence va-a-n1", "delete pods p", "delete volumeattachments")
			s.wantMessage("ForceDe", "the driver has acknowledged")
		})
	}
}

func TestMachineThatIsOffExcusesAFailedFence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false, shutDown), []string{"a"}, aPod("p", "a"))
		s.fencer.failures = 100
		s.failover()
		advance(fenceRetryBase)
		s.exists("va-a-n1", false)
		s.wantMessage("FenceFailed", "the move goes on while the machine is off")
		s.wantMessage("ForceDe", "the fence is not acknowledged, but the machine is off")
	})
}

func TestMachineThatIsOffExcusesHangingFences(t *testing.T) {
	var pvs []string
	for i := range 3 * callsPerNode {
		pvs = append(pvs, fmt.Sprintf("v%d", i))
	}
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), pvs, aPod("p", pvs...))
		s.fencer.hang = make(chan struct{})
		s.start(WithFencer(s.fencer), WithFenceTimeout(time.Hour), WithReconcileInterval(time.Hour))
		s.signal("v0")
		advance(time.Minute)
		s.exists("p", true)
		s.editNode(shutDown)
		advance(11 * time.Second)
		s.exists("p", false)
		s.wantMessage("ForceDe", "the fence is not acknowledged, but the machine is off")
		close(s.fencer.hang)
		synctest.Wait()
		s.wantWrites(len(pvs), "fence ")
	})
}

func TestMachineThatStartsAgainExcusesNoFence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false, shutDown), []string{"a"}, aPod("p", "a"))
		s.fencer.hang = make(chan struct{})
		var back atomic.Bool
		s.before = func(line string) error {
			if strings.HasPrefix(line, "patch pods") && !back.Load() {
				return errors.New("the API server is busy")
			}
			return nil
		}
		s.failover()
		advance(offFenceWait + time.Second)
		s.editNode(setReady)
		back.Store(true)
		advance(3 * DefaultFenceTimeout)
		s.wantWrites(0, "delete")
	})
}

func TestEventsClaimNoFenceWhereNoneIsDeclared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false, shutDown), []string{"a"}, aPod("p", "a"))
		s.start()
		s.signal("a")
		s.wantMessage("ForceDe", "on node n1; the machine is off, by its taint node.cloudprovider.kubernetes.io/shutdown")
	})
}

func onVSphere(n *v1.Node) { n.Spec.ProviderID = "vsphere://4237a1f0" }

// Most platforms set the shutdown taint for a machine that has hibernated too.
func TestShutdownTaintCountsOnlyWhereItIsTrusted(t *testing.T) {
	on := func(providerID string) func(*v1.Node) { return func(n *v1.Node) { n.Spec.ProviderID = providerID } }
	elsewhere := on("openstack:///4237a1f0")
	outOfService := func(n *v1.Node) {
		n.Spec.Taints = append(n.Spec.Taints, v1.Taint{Key: v1.TaintNodeOutOfService, Effect: v1.TaintEffectNoExecute})
	}
	for name, tc := range map[string]struct {
		node  func(*v1.Node)
		trust volume.ShutdownTrust
		stays bool
	}{
		"by default":                         {elsewhere, "", false},
		"by default, on vSphere":             {onVSphere, "", true},
		"by default, on AWS":                 {on("aws:///eu-west-1a/i-0abc"), "", true},
		"by default, on an unknown platform": {on("other://1"), "", true},
		"auto, on vSphere":                   {onVSphere, volume.TrustShutdownAuto, true},
		"always, on vSphere":                 {onVSphere, volume.TrustShutdownAlways, false},
		"never":                              {elsewhere, volume.TrustShutdownNever, true},
		"never, but out of service":          {outOfService, volume.TrustShutdownNever, false},
	} {
		runCase(t, name, func(t *testing.T) {
			s := newFixture(t, aNode(false, shutDown, tc.node), []string{"a"}, aPod("p", "a"))
			s.start(WithShutdownTrust(tc.trust))
			s.signal("a")
			advance(time.Minute)
			s.exists("p", tc.stays)
		})
	}
}

func TestHaltedMachineIsOffOnlyForItsPlatformsDisks(t *testing.T) {
	const ebs = "ebs.csi.aws.com"
	for name, tc := range map[string]struct {
		driver string
		pod    *v1.Pod
		stays  bool
	}{
		"a disk of AWS":                 {ebs, aPod("p", "a"), false},
		"a disk of other storage":       {driver, aPod("p", "a"), true},
		"a disk of AWS, and a hostPath": {ebs, withHostPath(aPod("p", "a")), true},
	} {
		runCase(t, name, func(t *testing.T) {
			onAWS := func(n *v1.Node) { n.Spec.ProviderID = "aws:///eu-west-1a/i-0abc" }
			s := newFixture(t, aNode(false, shutDown, onAWS), []string{"a"}, tc.pod)
			fakeapi.Edit(s.client, "", "a", func(pv *v1.PersistentVolume) {
				pv.Spec.CSI.Driver = tc.driver
				pv.Spec.AccessModes = []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce}
			})
			fakeapi.Edit(s.client, "", "va-a-n1", func(va *storagev1.VolumeAttachment) { va.Spec.Attacher = tc.driver })
			s.start(WithAttacherName(tc.driver))
			s.signal("a")
			advance(time.Minute)
			s.exists("p", tc.stays)
		})
	}
}
