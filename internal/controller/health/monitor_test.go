package health

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/informers"
	coordinationinformers "k8s.io/client-go/informers/coordination/v1"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/cache"
	"k8s.io/component-base/metrics"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestPodStatusIsConfirmedInTime(t *testing.T) {
	run(t, nil, baseObjects(), func(r *fixture) {
		r.driver.reports(true, true)
		<-r.monitor.Changed() // the initial snapshot
		r.renew("n1")
		signal := time.Now()
		r.setPod(newPod("p", "n1", "pv", pathsLost))
		r.wantVerdicts(unconfirmedOnN1)
		r.wantEvents()
		<-r.monitor.Changed()
		<-r.monitor.Changed()
		if beyond := time.Since(signal) - DefaultConfirmAfter; beyond != 0 {
			t.Errorf("confirmed %v beyond the configured age", beyond)
		}
		synctest.Wait()
		r.wantVerdicts(confirmedOnN1)
		r.wantEvents("Warning VolumeConditionAbnormal The volume is inaccessible from node n1 (PathsLost): no path.")
		if r.monitor.Recovered("vol", "n1") || !r.monitor.Recovered("vol", "n2") {
			t.Error("recovered the wrong way round")
		}
		r.wantMetric("ha_sidecar_volumes{state=Inaccessible} 1")
		r.wantMetric("ha_sidecar_health_checks_total{result=read} 1")

		r.setPod(newPod("p", "n1", "pv"))
		r.wantVerdicts()
		r.wantEvents("Normal VolumeConditionNormal The volume is healthy again from node n1")
		if !r.monitor.Recovered("vol", "n1") {
			t.Error("not recovered")
		}
		if r.claim("pv").Status.HealthStatus != nil {
			t.Error("the claim's status was written for what a kubelet reports")
		}
	})
}

func TestDeadKubeletConfirmsNothing(t *testing.T) {
	run(t, nil, baseObjects(), func(r *fixture) {
		r.setPod(newPod("p", "n1", "pv", pathsLost))
		r.sleep(time.Minute)
		r.wantVerdicts(unconfirmedOnN1)
		r.wantEvents("does not renew its Lease")
		r.wantMetric("ha_sidecar_health_unconfirmed{waiting_for=lease} 1")
		r.wantMetric("ha_sidecar_health_checks_total{result=lease-stale} 1")
		if s := r.monitor.Statuses(); len(s) != 1 || s[0].Waiting != WaitingForLease {
			t.Fatalf("statuses %+v", s)
		}
		r.renew("n1")
		r.flush()
		r.wantVerdicts(confirmedOnN1)
		r.wantEvents("Pods on this node that use it may be moved")
	})
}

// The cache may lag behind the API server.
func TestLiveReadMustAgree(t *testing.T) {
	for name, live := range map[string]clienttesting.ReactionFunc{
		"healthy": func(clienttesting.Action) (bool, runtime.Object, error) { return true, newPod("p", "n1", "pv"), nil },
		"gone": func(clienttesting.Action) (bool, runtime.Object, error) {
			return true, nil, apierrors.NewNotFound(v1.Resource("pods"), "p")
		},
		"another pod": func(clienttesting.Action) (bool, runtime.Object, error) {
			pod := newPod("p", "n1", "pv", pathsLost)
			pod.UID = "another"
			return true, pod, nil
		},
		"moved": func(clienttesting.Action) (bool, runtime.Object, error) {
			return true, newPod("p", "n2", "pv", pathsLost), nil
		},
		"error": func(clienttesting.Action) (bool, runtime.Object, error) { return true, nil, errors.New("away") },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, nil, baseObjects(), func(r *fixture) {
				r.react("get", "pods", live)
				r.setPod(newPod("p", "n1", "pv", pathsLost))
				for range 6 {
					r.renew("n1")
					time.Sleep(DefaultConfirmAfter)
				}
				synctest.Wait()
				r.wantVerdicts(unconfirmedOnN1)
			})
		})
	}
}

// The Lease may grow stale while the pod is being read.
func TestLeaseIsRecheckedAfterTheRead(t *testing.T) {
	short := withLeases(nodestate.Config{Grace: time.Second})
	run(t, short, baseObjects(), func(r *fixture) {
		r.react("get", "pods", func(clienttesting.Action) (bool, runtime.Object, error) {
			time.Sleep(2 * time.Second)
			return false, nil, nil
		})
		r.setPod(newPod("p", "n1", "pv", pathsLost))
		time.Sleep(DefaultConfirmAfter - time.Millisecond)
		r.renew("n1")
		r.sleep(5 * time.Second)
		r.wantMetric("ha_sidecar_health_checks_total{result=read} 1")
		r.wantVerdicts(unconfirmedOnN1)
		r.wantMetric("ha_sidecar_health_unconfirmed{waiting_for=lease} 1")
	})
}

func TestVolumeMovedAwayLeavesItsNodeSuspect(t *testing.T) {
	run(t, nil, baseObjects(), func(r *fixture) {
		r.renew("n1")
		r.setPod(newPod("p", "n1", "pv", pathsLost))
		r.sleep(DefaultConfirmAfter)
		silent := newPod("p", "n1", "pv", pathsLost)
		silent.Status.VolumeStatuses = nil
		r.setPod(silent)
		r.wantVerdicts(confirmedOnN1)
		r.must(r.client.CoreV1().Pods("default").Delete(r.ctx, "p", metav1.DeleteOptions{}))
		synctest.Wait()
		r.wantVerdicts(suspectOnN1)
		r.must(r.client.StorageV1().VolumeAttachments().Delete(r.ctx, "va-pv-n1", metav1.DeleteOptions{}))
		synctest.Wait()
		r.wantVerdicts(suspectOnN1)
		if r.monitor.Recovered("vol", "n1") {
			t.Error("recovered while suspect")
		}
		r.events()
		r.sleep(DefaultSuspectFor)
		r.wantVerdicts()
		r.wantEvents("no longer suspected to be inaccessible from node n1")
	})
}

// A finished pod keeps its status, but no longer uses the volume.
func TestFinishedPodLeavesASuspicion(t *testing.T) {
	run(t, nil, baseObjects(), func(r *fixture) {
		pod := newPod("p", "n1", "pv", pathsLost)
		r.renew("n1")
		r.setPod(pod.DeepCopy())
		r.sleep(DefaultConfirmAfter)
		r.wantVerdicts(confirmedOnN1)
		pod.Status.Phase = v1.PodFailed
		r.setPod(pod)
		r.wantVerdicts(suspectOnN1)
	})
}

func TestPodBeforeItsVolume(t *testing.T) {
	pod := newPod("p", "n1", "pv", pathsLost)
	run(t, nil, []runtime.Object{pod, newVA("pv", "n1")}, func(r *fixture) {
		r.wantVerdicts()
		r.client.Add(newClaim("pv"))
		synctest.Wait()
		r.wantVerdicts()
		r.client.Add(newPV("pv", "vol"))
		synctest.Wait()
		r.wantVerdicts(unconfirmedOnN1)
		r.must(r.client.CoreV1().PersistentVolumes().Delete(r.ctx, "pv", metav1.DeleteOptions{}))
		synctest.Wait()
		r.wantVerdicts()
	})
}

func TestUnreachableStorageOfANode(t *testing.T) {
	run(t, nil, baseObjects(newPV("pv-2", "vol-2"), newClaim("pv-2"), newVA("pv-2", "n2"), newCSINode("n2")), func(r *fixture) {
		r.renew("n1")
		set := func(node *storagev1.CSINode) {
			_, err := r.client.StorageV1().CSINodes().UpdateStatus(r.ctx, node, metav1.UpdateOptions{})
			r.must(err)
			synctest.Wait()
		}
		set(newCSINode("n1", storagev1.StorageHealthCondition{Status: storagev1.StorageUnreachable, Reason: "FabricDown"}))
		r.sleep(DefaultConfirmAfter)
		r.wantVerdicts(confirmedOnN1)
		r.must(r.client.StorageV1().VolumeAttachments().Delete(r.ctx, "va-pv-n1", metav1.DeleteOptions{}))
		synctest.Wait()
		r.wantVerdicts(suspectOnN1)
		// The kubelet removes the entry on recovery.
		set(newCSINode("n1"))
		r.wantVerdicts()
		r.wantEvents("inaccessible from node n1 (FabricDown)", "healthy again from node n1")
	})
}

func TestRestoresStateOfPreviousLeader(t *testing.T) {
	claim := newClaim("pv")
	claim.Status.HealthStatus = &v1.VolumeHealthStatus{HealthConditions: []v1.VolumeHealthCondition{{Status: "Inaccessible", Reason: "ArrayDown"}}}
	start := time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC) // Where synctest begins.
	node := func(name, value string) *v1.Node {
		return &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{volume.HoldKey(driver): value}}}
	}
	held := func(first, own time.Time) string {
		value, err := volume.HoldRecord{Time: metav1.NewTime(first), Volumes: []volume.HeldVolume{
			{PV: "first", Handle: "first"}, {PV: "pv", Handle: "vol", Time: metav1.NewTime(own)},
		}}.Encode()
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
	hold := func(at time.Time) string { return held(at, time.Time{}) }
	objects := []runtime.Object{
		newPV("pv", "vol"), claim,
		node("recent", hold(start.Add(-4*time.Minute))), node("old", hold(start.Add(-time.Hour))),
		node("later", held(start.Add(-time.Hour), start.Add(-4*time.Minute))),
		node("ahead", hold(start.Add(time.Hour))), node("garbage", "{"), &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "free"}},
	}
	run(t, nil, objects, func(r *fixture) {
		r.wantVerdicts(
			"vol@ Inaccessible confirmed=false suspect=false",
			"vol@ahead Inaccessible confirmed=true suspect=true",
			"vol@later Inaccessible confirmed=true suspect=true",
			"vol@recent Inaccessible confirmed=true suspect=true",
		)
		r.sleep(6 * time.Minute)
		if !r.monitor.Recovered("vol", "recent") || !r.monitor.Recovered("vol", "later") || r.monitor.Recovered("vol", "ahead") {
			t.Errorf("verdicts %q", r.verdicts())
		}
		// The driver no longer lists the volume, so the claim is cleared.
		r.driver.reports(true, true)
		r.sleep(4 * DefaultInterval)
		if status := r.claim("pv").Status.HealthStatus; len(status.HealthConditions) != 0 {
			t.Errorf("status of the claim: %+v", status)
		}
	})
}

func TestBurstIsConfirmedTogether(t *testing.T) {
	objects := []runtime.Object{newLease("n1", t0)}
	for i := range 100 {
		pv := fmt.Sprint("pv-", i)
		objects = append(objects, newPV(pv, volume.Handle("vol-"+fmt.Sprint(i))), newClaim(pv), newVA(pv, "n1"), newPod("p-"+fmt.Sprint(i), "n1", pv, pathsLost))
	}
	run(t, nil, objects, func(r *fixture) {
		r.renew("n1")
		r.sleep(DefaultConfirmAfter)
		confirmed := 0
		for _, v := range r.monitor.Verdicts() {
			if v.FailsFromNode() {
				confirmed++
			}
		}
		if confirmed != 100 {
			t.Fatalf("%d of 100 are confirmed in time", confirmed)
		}
	})
}

func TestConfigIsValidated(t *testing.T) {
	client := fakeapi.New()
	good := func() Config {
		return Config{
			DriverName: driver, Sweeper: &fakeDriver{}, Client: client, Informers: fakeapi.NewInformers(client),
			LeaseInformer: coordinationinformers.NewLeaseInformer(client, v1.NamespaceNodeLease, 0, cache.Indexers{}),
			Leases:        nodestate.NewLeases(nodestate.Config{}),
		}
	}
	m, err := New(good())
	if err != nil {
		t.Fatal(err)
	}
	if m.cfg.Interval != 30*time.Second || m.cfg.Confirmations != 3 || m.cfg.SuspectMax != time.Hour || m.cfg.LegacyAbnormal != LegacyReport {
		t.Errorf("defaults: %+v", m.cfg)
	}
	for want, change := range map[string]func(*Config){
		"DriverName is missing":    func(c *Config) { c.DriverName = "" },
		"Sweeper is missing":       func(c *Config) { c.Sweeper = nil },
		"cannot serve Drivers":     func(c *Config) { c.Drivers = volume.ClusterDrivers(nil, nil) },
		"Client is missing":        func(c *Config) { c.Client = nil },
		"Informers is missing":     func(c *Config) { c.Informers = nil },
		"LeaseInformer is missing": func(c *Config) { c.LeaseInformer = nil },
		"Interval is -1s":          func(c *Config) { c.Interval = -time.Second },
		"ConfirmAfter is -1s":      func(c *Config) { c.ConfirmAfter = -time.Second },
		"Confirmations is -1":      func(c *Config) { c.Confirmations = -1 },
		"SuspectMax 1m0s is":       func(c *Config) { c.SuspectMax = time.Minute },
		`LegacyAbnormal is "act"`:  func(c *Config) { c.LegacyAbnormal = "act" },
	} {
		c := good()
		change(&c)
		if _, err := New(c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
	registry := metrics.NewKubeRegistry()
	c := good()
	c.Registry = registry
	if _, err := New(c); err != nil {
		t.Fatal(err)
	}
	if _, err := New(c); err == nil {
		t.Error("the metrics were registered twice")
	}
}

func TestMigratedVolumesAreWatched(t *testing.T) {
	const ebs = "ebs.csi.aws.com"
	pv := newPV("pv", "")
	pv.Spec.PersistentVolumeSource = v1.PersistentVolumeSource{AWSElasticBlockStore: &v1.AWSElasticBlockStoreVolumeSource{VolumeID: "aws://eu-west-1a/vol-0123456789abcdef0"}}
	va := newVA("pv", "n1")
	va.Spec.Attacher = ebs
	run(t, func(c *Config) { c.DriverName = ebs }, []runtime.Object{pv, newClaim("pv"), newPod("p", "n1", "pv", pathsLost), va, newLease("n1", t0), nodeWith("n1", v1.ConditionTrue)}, func(r *fixture) {
		r.waitIntervals(1)
		r.wantVerdicts("vol-0123456789abcdef0@n1 Inaccessible confirmed=true suspect=false")
		if asked := r.driver.asked[0]; len(asked) != 1 || asked[0] != "vol-0123456789abcdef0" {
			t.Errorf("the driver was asked for %v", asked)
		}
	})
}

func TestQueueDeduplicates(t *testing.T) {
	b := newChangeQueue()
	one, two := item{kind: kindPod, name: "a"}, item{kind: kindPod, name: "b"}
	for _, i := range []item{one, two, one} {
		b.add(i)
	}
	<-b.ready
	if diff := cmp.Diff([]item{one, two}, b.popAll(), cmp.AllowUnexported(item{})); diff != "" {
		t.Fatal(diff)
	}
	b.add(one)
	<-b.ready
	if got := b.popAll(); len(got) != 1 {
		t.Fatalf("a popped item cannot be added again: %v", got)
	}
}

// panickingDriver panics in its first sweep.
type panickingDriver struct {
	*fakeDriver
	sweeps int
}

func (b *panickingDriver) Sweep(ctx context.Context, handles []volume.Handle) (volume.Sweep, error) {
	b.sweeps++
	if b.sweeps == 1 {
		panic("a bug")
	}
	return b.fakeDriver.Sweep(ctx, handles)
}

func TestPanicInASweepIsOneFailedSweep(t *testing.T) {
	b := &panickingDriver{fakeDriver: &fakeDriver{}}
	b.reports(true, true, volReading(volume.DataLoss, "Lost"))
	run(t, func(c *Config) { c.Sweeper = b }, baseObjects(), func(r *fixture) {
		r.sleep(2 * DefaultInterval)
		r.wantMetric("ha_sidecar_health_panics_total{} 1")
		r.wantMetric("ha_sidecar_volumes{state=DataLoss} 1")
	})
}

// An object of the wrong kind in the cache makes the lister panic.
func TestPanicAtOneObjectLeavesTheOthersAlone(t *testing.T) {
	var factory informers.SharedInformerFactory
	run(t, func(c *Config) { factory = c.Informers }, baseObjects(newLease("n2", t0)), func(r *fixture) {
		r.driver.reports(true, true)
		store := factory.Core().V1().PersistentVolumeClaims().Informer().GetStore()
		r.must(store.Add(&v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: v1.NamespaceDefault, Name: "claim-bad"}}))
		bad := newPod("bad", "n1", "bad", pathsLost)
		r.client.Add(bad)
		synctest.Wait()
		r.wantMetric("ha_sidecar_health_panics_total{} 1")

		r.setPod(newPod("p", "n1", "pv", pathsLost))
		r.wantVerdicts(unconfirmedOnN1)

		r.sleep(10 * DefaultInterval)
		if again := r.counted("ha_sidecar_health_panics_total"); again < 5 || again > 12 {
			t.Errorf("%v panics after ten sweeps, want about one more for each", again)
		}
		r.must(store.Delete(&v1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: v1.NamespaceDefault, Name: "claim-bad"}}))
		time.Sleep(2 * DefaultInterval)
		before := r.counted("ha_sidecar_health_panics_total")
		time.Sleep(10 * DefaultInterval)
		if after := r.counted("ha_sidecar_health_panics_total"); after != before {
			t.Errorf("%v panics after the bad object was gone, want %v", after, before)
		}
	})
}

func TestPanicInALiveReadIsAFailedCheck(t *testing.T) {
	run(t, nil, baseObjects(), func(r *fixture) {
		r.renew("n1")
		calls := 0
		r.react("get", "pods", func(clienttesting.Action) (bool, runtime.Object, error) {
			if calls++; calls == 1 {
				panic("a bug")
			}
			return false, nil, nil
		})
		r.setPod(newPod("p", "n1", "pv", pathsLost))
		for range 6 {
			time.Sleep(DefaultConfirmAfter)
			r.renew("n1")
		}
		r.wantMetric("ha_sidecar_health_panics_total{} 1")
		r.wantMetric("ha_sidecar_health_checks_total{result=failed} 1")
		r.wantVerdicts(confirmedOnN1)
	})
}

// An entry that panics whenever it is due must not make the loop spin.
func TestStepPausesAfterAPanic(t *testing.T) {
	run(t, nil, baseObjects(), func(r *fixture) {
		m := &Monitor{cfg: r.monitor.cfg, metrics: r.monitor.metrics, tracker: newTracker(rules{})}
		m.current.Store(&snapshot{})
		wait := m.step(r.ctx, func() { panic("a bug") })
		if wait < panicPause {
			t.Errorf("step() = %v after a panic, want at least %v", wait, panicPause)
		}
	})
}
