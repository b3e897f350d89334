package health

import (
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/klog/v2"
	"k8s.io/klog/v2/ktesting"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// setReady has the node, or kube-controller-manager for it, post its Ready condition.
func (r *fixture) setReady(node string, ready v1.ConditionStatus) {
	r.t.Helper()
	_, err := r.client.CoreV1().Nodes().UpdateStatus(r.ctx, nodeWith(node, ready), metav1.UpdateOptions{})
	r.must(err)
	r.flush()
}

// Only the volumes of the unresponsive node are inaccessible. That is confirmed once Ready is Unknown.
func TestNodeStopsResponding(t *testing.T) {
	run(t, nil, baseObjects(nodeWith("n1", v1.ConditionTrue), nodeWith("n2", v1.ConditionUnknown)), func(r *fixture) {
		r.renew("n1")
		r.setReady("n1", v1.ConditionFalse) // the kubelet itself reports that
		r.wantVerdicts()
		time.Sleep(50 * time.Second)
		r.wantVerdicts(unconfirmedOnN1) // Ready is not Unknown yet
		r.setReady("n1", v1.ConditionUnknown)
		r.wantVerdicts(confirmedOnN1)
		r.wantEvents("inaccessible from node n1 (NodeNotResponding): the node has stopped responding")
		r.setReady("n1", v1.ConditionTrue)
		r.wantVerdicts()
		if !r.monitor.Recovered("vol", "n1") {
			t.Error("not recovered")
		}
		r.wantEvents("no longer reported inaccessible from node n1")
	})
}

// A volume that left a failed node is suspect there until the node is back.
func TestNodeThatIsBackIsTrusted(t *testing.T) {
	run(t, nil, baseObjects(nodeWith("n1", v1.ConditionTrue)), func(r *fixture) {
		time.Sleep(time.Minute)
		r.setReady("n1", v1.ConditionUnknown)
		r.must(r.client.StorageV1().VolumeAttachments().Delete(r.ctx, "va-pv-n1", metav1.DeleteOptions{}))
		r.flush()
		r.wantVerdicts(suspectOnN1)
		r.setReady("n1", v1.ConditionTrue)
		r.wantVerdicts()
	})
}

// Deleting a Ready Node is no failure, and deleting one that is down no recovery. Its verdicts end with
// the VolumeAttachment, or when a new Node is Ready.
func TestNodeIsDeleted(t *testing.T) {
	run(t, nil, baseObjects(nodeWith("n1", v1.ConditionTrue)), func(r *fixture) {
		remove := func() {
			r.must(r.client.CoreV1().Nodes().Delete(r.ctx, "n1", metav1.DeleteOptions{}))
			r.flush()
		}
		remove()
		time.Sleep(time.Minute)
		r.wantVerdicts()
		r.renew("n1")
		r.client.Add(nodeWith("n1", v1.ConditionUnknown))
		r.flush()
		r.wantVerdicts(unconfirmedOnN1)
		remove()
		time.Sleep(time.Minute)
		r.wantVerdicts(confirmedOnN1)
		r.client.Add(nodeWith("n1", v1.ConditionTrue))
		r.flush()
		r.wantVerdicts()
	})
}

// A spot instance reports Ready=False and fails its pods, and its Node is deleted before it is Unknown.
func TestNodeThatIsDeletedWhileNotReadyHasFailed(t *testing.T) {
	for name, tc := range map[string]struct {
		ready  v1.ConditionStatus
		renews bool
		want   []string
	}{
		"not Ready":                    {v1.ConditionFalse, false, []string{confirmedOnN1}},
		"not Ready, its kubelet lives": {v1.ConditionFalse, true, []string{unconfirmedOnN1}},
		"Ready":                        {v1.ConditionTrue, false, nil},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, nil, baseObjects(nodeWith("n1", v1.ConditionTrue)), func(r *fixture) {
				r.waitRenewing(time.Minute)
				r.setReady("n1", tc.ready)
				fakeapi.Edit(r.client, "default", "p", func(p *v1.Pod) { p.Status.Phase = v1.PodFailed })
				fakeapi.Delete[v1.Node](r.client, "", "n1")
				if tc.renews {
					r.waitRenewing(time.Minute)
				} else {
					r.sleep(time.Minute)
				}
				r.wantVerdicts(tc.want...)
			})
		})
	}
}

func TestAllVolumesThatADeadNodeMayUseAreInaccessible(t *testing.T) {
	attaching := newVA("pv", "n1")
	attaching.Status.Attached = false
	finished := waitingPod("p", "pv")
	finished.Status.Phase = v1.PodSucceeded
	for name, tc := range map[string]struct {
		user runtime.Object
		want []string
	}{
		"a pod without an attachment": {waitingPod("p", "pv"), []string{confirmedOnN1}},
		"an attachment under way":     {attaching, []string{confirmedOnN1}},
		"a finished pod":              {finished, nil},
		"a pod on another node":       {newPod("p", "n2", "pv"), nil},
	} {
		objects := func(more ...runtime.Object) []runtime.Object {
			return append(more, newPV("pv", "vol"), newClaim("pv"), newLease("n1", t0), nodeWith("n1", v1.ConditionUnknown))
		}
		t.Run(name, func(t *testing.T) {
			run(t, nil, objects(tc.user.DeepCopyObject()), func(r *fixture) {
				r.sleep(time.Minute)
				r.wantVerdicts(tc.want...)
			})
		})
		t.Run(name+", after the failure", func(t *testing.T) {
			run(t, nil, objects(), func(r *fixture) {
				r.sleep(time.Minute + time.Second/2) // between two checks of the Leases
				r.client.Add(tc.user.DeepCopyObject())
				r.flush()
				r.wantVerdicts(tc.want...)
			})
		})
	}
}

func TestVolumeWithoutAttachmentsLeavesADeadNodeWithItsPod(t *testing.T) {
	run(t, nil, baseObjects(nodeWith("n1", v1.ConditionTrue)), func(r *fixture) {
		fakeapi.Delete[storagev1.VolumeAttachment](r.client, "", "va-pv-n1")
		r.sleep(time.Minute)
		r.setReady("n1", v1.ConditionUnknown)
		r.wantVerdicts(confirmedOnN1)
		fakeapi.Delete[v1.Pod](r.client, "default", "p")
		r.flush()
		r.wantVerdicts(suspectOnN1)
	})
}

// Node n2 has no volume, so no verdict changes with it.
func TestNodeIsOverdueWhileItDoesNotRenewItsLease(t *testing.T) {
	run(t, nil, baseObjects(nodeWith("n1", v1.ConditionTrue), nodeWith("n2", v1.ConditionTrue), newLease("n2", t0)), func(r *fixture) {
		want := func(changed bool, nodes ...string) {
			t.Helper()
			signalled := len(r.monitor.Changed()) > 0
			if signalled {
				<-r.monitor.Changed()
			}
			if got := r.monitor.leases.Overdue(); signalled != changed || !slices.Equal(got, nodes) {
				t.Errorf("overdue %q, signalled %v, want %q, %v", got, signalled, nodes, changed)
			}
		}
		want(true) // the first verdicts
		r.waitRenewing(nodestate.DefaultGrace / 2)
		want(false)
		r.waitRenewing(nodestate.DefaultGrace)
		want(true, "n2")
		r.waitRenewing(time.Second)
		want(false, "n2")
		r.renew("n2")
		r.waitRenewing(leaseCheckInterval)
		want(true)
	})
}

// kube-controller-manager misses renewals, and sets healthy nodes to Unknown.
func TestKK85221_KK120328_NodeRenewsItsLease(t *testing.T) {
	run(t, nil, baseObjects(nodeWith("n1", v1.ConditionTrue)), func(r *fixture) {
		r.setReady("n1", v1.ConditionUnknown)
		for range 12 {
			r.renew("n1")
			time.Sleep(10 * time.Second)
		}
		synctest.Wait()
		r.wantVerdicts(unconfirmedOnN1)
		r.wantEvents()
	})
}

// With Silence, a node fails as soon as its Lease is not renewed for long enough, and
// is back with the next renewal.
func TestNodeFailsByItsLease(t *testing.T) {
	run(t, withLeases(nodestate.Config{Grace: nodestate.DefaultGrace, Silence: 10 * time.Second}), baseObjects(nodeWith("n1", v1.ConditionTrue)), func(r *fixture) {
		const lateAfter, silence = 12 * time.Second, 10 * time.Second
		r.setLease("n1", t0.Add(time.Minute), 40)
		failed := func(want bool) {
			t.Helper()
			if got, err := r.monitor.leases.ReadFailed(r.ctx, "n1"); got != want || err != nil {
				t.Errorf("failed %v, %v, want %v", got, err, want)
			}
		}
		r.sleep(lateAfter + silence - time.Second + time.Millisecond)
		r.wantVerdicts()
		r.sleep(2*time.Second + time.Millisecond)
		r.wantVerdicts(confirmedOnN1)
		failed(true)
		r.renew("n1")
		r.flush()
		r.wantVerdicts()
		failed(false)
	})
}

// outages fails all reads while the returned value is true.
func (r *fixture) outages() *atomic.Bool {
	down := &atomic.Bool{}
	r.react("get", "*", func(clienttesting.Action) (bool, runtime.Object, error) {
		return down.Load(), nil, errors.New("no connection")
	})
	return down
}

// An expired Lease alone is an unconfirmed failure. The Node is not read until it is Unknown, because
// after an outage all Leases may have expired.
func TestSilentNodeIsNotReadBeforeItIsGivenUp(t *testing.T) {
	run(t, nil, baseObjects(nodeWith("n1", v1.ConditionTrue)), func(r *fixture) {
		var reads atomic.Int32
		r.react("get", "nodes", func(clienttesting.Action) (bool, runtime.Object, error) {
			reads.Add(1)
			return false, nil, nil
		})
		r.renew("n1")
		r.sleep(49*time.Second + time.Millisecond)
		r.wantVerdicts(unconfirmedOnN1)
		if n := reads.Load(); n > 0 {
			t.Errorf("the Node was read %d times", n)
		}
	})
}

// While the API server is away no node can renew its Lease. Afterwards each has time for it.
func TestLeasesAfterAnOutageOfTheServer(t *testing.T) {
	run(t, withLeases(nodestate.Config{Grace: nodestate.DefaultGrace, Silence: 10 * time.Second}), baseObjects(nodeWith("n1", v1.ConditionTrue)), func(r *fixture) {
		down := r.outages()
		r.setLease("n1", t0.Add(time.Minute), 40)
		down.Store(true)
		time.Sleep(80 * time.Second) // a moment before it is read once more
		down.Store(false)
		r.sleep(nodestate.RenewedWithin - time.Second + time.Millisecond)
		r.wantVerdicts(unconfirmedOnN1)
		r.renew("n1")
		r.flush()
		r.wantVerdicts()
	})
}

// A kubelet renews a Lease that lasts for 200 seconds every 50.
func TestLeaseThatLastsLong(t *testing.T) {
	run(t, withLeases(nodestate.Config{Grace: nodestate.DefaultGrace, Silence: 10 * time.Second}), baseObjects(nodeWith("n1", v1.ConditionTrue)), func(r *fixture) {
		for i := range 3 {
			r.setLease("n1", t0.Add(time.Duration(i+1)*50*time.Second), 200)
			r.sleep(49*time.Second + time.Millisecond)
			r.wantVerdicts()
			time.Sleep(time.Second)
		}
		r.sleep(45 * time.Second) // the renewal is late, and half of the Lease has not passed
		r.wantVerdicts()
	})
}

// The API server is back for a moment only, and then once more: no node can have renewed.
func TestServerIsBackForAMoment(t *testing.T) {
	run(t, withLeases(nodestate.Config{Grace: nodestate.DefaultGrace, Silence: 10 * time.Second}), baseObjects(nodeWith("n1", v1.ConditionTrue)), func(r *fixture) {
		var down atomic.Bool
		var answered atomic.Int32
		r.react("get", "*", func(clienttesting.Action) (bool, runtime.Object, error) {
			if down.Load() {
				return true, nil, errors.New("no connection")
			}
			answered.Add(1)
			return false, nil, nil
		})
		r.renew("n1")
		down.Store(true)
		time.Sleep(2 * time.Minute)
		down.Store(false)
		for answered.Load() == 0 {
			time.Sleep(100 * time.Millisecond)
		}
		down.Store(true) // available for a moment only
		time.Sleep(29 * time.Second)
		down.Store(false)
		time.Sleep(2 * time.Second) // no kubelet renews so soon
		r.flush()
		r.wantVerdicts(unconfirmedOnN1)
	})
}

// A kubelet whose request hangs renews its Lease 17 seconds after an outage.
func TestKubeletRenewsLateAfterAnOutage(t *testing.T) {
	run(t, withLeases(nodestate.Config{Grace: nodestate.DefaultGrace, Silence: 10 * time.Second}), baseObjects(nodeWith("n1", v1.ConditionTrue)), func(r *fixture) {
		down := r.outages()
		r.renew("n1")
		down.Store(true)
		time.Sleep(23 * time.Second)
		down.Store(false)
		r.sleep(16*time.Second + time.Millisecond)
		r.wantVerdicts(unconfirmedOnN1)
	})
}

// After an API server outage, healthy nodes may become Unknown. They get time to renew their Leases.
func TestNodeIsGivenUpAfterAnOutage(t *testing.T) {
	run(t, nil, baseObjects(nodeWith("n1", v1.ConditionTrue)), func(r *fixture) {
		down := r.outages()
		r.setLease("n1", t0.Add(time.Minute), 40)
		down.Store(true)
		time.Sleep(80 * time.Second)
		down.Store(false)
		r.setReady("n1", v1.ConditionUnknown)
		r.sleep(17*time.Second + time.Millisecond)
		r.wantVerdicts(unconfirmedOnN1)
		r.renew("n1")
		r.setReady("n1", v1.ConditionTrue)
		r.wantVerdicts()
	})
}

func (r *fixture) wantStillFailed(when string, want bool) {
	r.t.Helper()
	if got, err := r.monitor.leases.ReadStillFailed(r.ctx, "n1"); got != want || err != nil {
		r.t.Errorf("%s the node counts as failed: %t, %v", when, got, err)
	}
}

func TestFailedNodeHasTimeToRenewAfterAnOutage(t *testing.T) {
	run(t, nil, baseObjects(nodeWith("n1", v1.ConditionTrue)), func(r *fixture) {
		down := r.outages()
		r.sleep(time.Minute)
		r.wantStillFailed("while it is Ready", false)
		r.setReady("n1", v1.ConditionUnknown)
		r.wantStillFailed("once it is Unknown", true)
		down.Store(true)
		r.sleep(3 * time.Minute)
		down.Store(false)
		r.sleep(nodestate.RenewedWithin - time.Second)
		r.wantStillFailed("after the outage", false)
		r.sleep(2 * nodestate.ProbeInterval)
		r.wantStillFailed("after its time to renew", true)
	})
}

// Its Ready condition stays Unknown, so its verdict is not confirmed a second time.
func TestFailedNodeThatRenewsForAMomentFailsAgain(t *testing.T) {
	run(t, nil, baseObjects(nodeWith("n1", v1.ConditionUnknown)), func(r *fixture) {
		r.sleep(time.Minute)
		r.wantStillFailed("at first", true)
		r.renew("n1")
		r.sleep(nodestate.DefaultGrace - time.Second)
		r.wantStillFailed("after a renewal", false)
		r.sleep(2 * time.Second)
		r.wantStillFailed("when it is overdue again", true)
	})
}

func TestVerdictNamesWhyTheNodeIsDown(t *testing.T) {
	run(t, nil, baseObjects(nodeWith("n1", v1.ConditionTrue)), func(r *fixture) {
		want := func(why string) {
			r.t.Helper()
			r.flush()
			if v := r.monitor.Verdicts(); len(v) != 1 || !strings.HasSuffix(v[0].Message, why) {
				r.t.Errorf("verdicts %+v, want one that ends in %q", v, why)
			}
		}
		time.Sleep(time.Minute)
		want("its Lease is not renewed")
		r.setReady("n1", v1.ConditionUnknown)
		want("its Ready condition is Unknown")
		for _, key := range []string{"node.cloudprovider.kubernetes.io/shutdown", v1.TaintNodeOutOfService} {
			node := nodeWith("n1", v1.ConditionUnknown)
			node.Spec.Taints = []v1.Taint{{Key: key, Effect: v1.TaintEffectNoSchedule}}
			_, err := r.client.CoreV1().Nodes().Update(r.ctx, node, metav1.UpdateOptions{})
			r.must(err)
			want("it has the taint " + key)
		}
		r.must(r.client.CoreV1().Nodes().Delete(r.ctx, "n1", metav1.DeleteOptions{}))
		want("its Node object was deleted")
	})
}

func TestWaitingForANodeToFailLogsNoError(t *testing.T) {
	run(t, nil, baseObjects(nodeWith("n1", v1.ConditionUnknown)), func(r *fixture) {
		r.sleep(time.Minute)
		r.wantVerdicts(confirmedOnN1)
		if log := klog.FromContext(r.ctx).GetSink().(ktesting.Underlier).GetBuffer().String(); strings.Contains(log, "ERROR") {
			t.Errorf("log:\n%s", log)
		}
	})
}

func TestFailedNodeIsPublishedWhicheverSourceWins(t *testing.T) {
	run(t, nil, baseObjects(nodeWith("n1", v1.ConditionTrue)), func(r *fixture) {
		want := func(nodes ...string) {
			t.Helper()
			if verdicts, got := r.monitor.VerdictsAndFailedNodes(); !slices.Equal(got, nodes) {
				t.Errorf("failed nodes %v, want %v; verdicts: %v", got, nodes, verdicts)
			}
		}
		r.driver.reports(true, true, volume.Reading{Key: volume.Key{Handle: "vol", Node: "n1"}, Conditions: []volume.Condition{{Kind: volume.DataLoss}}})
		r.sleep(5 * time.Minute)
		want() // overdue, but not confirmed
		r.setReady("n1", v1.ConditionUnknown)
		if got := r.monitor.Verdicts(); len(got) != 1 || got[0].Source != volume.SourceController {
			t.Errorf("verdicts %v, want that of the controller plugin", got)
		}
		want("n1")
		r.must(r.client.StorageV1().VolumeAttachments().Delete(r.ctx, "va-pv-n1", metav1.DeleteOptions{}))
		r.flush()
		want("n1") // suspect
		r.setReady("n1", v1.ConditionTrue)
		want()
	})
}
