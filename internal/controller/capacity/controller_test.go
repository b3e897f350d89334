package capacity

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/types/known/wrapperspb"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/component-base/metrics"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/topology"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestOneObjectPerSegmentAndClass(t *testing.T) {
	bubble(t, func(r *fixture) {
		owner := &metav1.OwnerReference{APIVersion: "apps/v1", Kind: "Deployment", Name: "csi", UID: "owner"}
		// Disable polls: the first may come at any time within the interval.
		r.tune = func(cfg *Config) { cfg.Owner, cfg.PollInterval = owner, 10000*time.Hour }
		r.segments.set(nil, "zone=a", "zone=b")
		r.class("fast", nil)
		r.class("slow", nil)
		r.class("foreign", func(c *storagev1.StorageClass) { c.Provisioner = "other.example.com" })
		r.class("immediate", func(c *storagev1.StorageClass) { c.VolumeBindingMode = nil })
		r.driver.available = map[string]int64{"zone=a fast": 1 << 40, "zone=a slow": 7, "zone=b": 0}
		r.driver.largest = map[string]int64{"zone=a": 5}
		r.start()
		// Zero is published too.
		r.expect("zone=a fast 1099511627776/5", "zone=a slow 7/5", "zone=b fast 0", "zone=b slow 0")
		for _, obj := range r.objects() {
			want := &storagev1.CSIStorageCapacity{
				ObjectMeta: metav1.ObjectMeta{
					Name: obj.Name, GenerateName: "csisc-", Namespace: namespace, UID: obj.UID, ResourceVersion: obj.ResourceVersion, CreationTimestamp: obj.CreationTimestamp,
					Labels:          map[string]string{"csi.storage.k8s.io/drivername": driverName, "csi.storage.k8s.io/managed-by": "external-provisioner"},
					OwnerReferences: []metav1.OwnerReference{*owner},
				},
				NodeTopology:     &metav1.LabelSelector{MatchLabels: map[string]string{"zone": obj.NodeTopology.MatchLabels["zone"]}},
				StorageClassName: obj.StorageClassName, Capacity: obj.Capacity, MaximumVolumeSize: obj.MaximumVolumeSize,
			}
			if diff := cmp.Diff(want, obj); diff != "" {
				t.Error(diff)
			}
		}
		r.expectMetric("csistoragecapacities_desired_goal", 4)
		r.expectMetric("csistoragecapacities_desired_current", 4)
		r.expectMetric("csistoragecapacities_obsolete", 0)
		r.expectMetric("ha_sidecar_capacity_lookups_total{result=ok}", 4)
		r.expectMetric("ha_sidecar_capacity_writes_total{result=ok,verb=create}", 4)
	})
}

func TestImmediateBindingIncludesAllClasses(t *testing.T) {
	bubble(t, func(r *fixture) {
		r.tune = func(cfg *Config) { cfg.ImmediateBinding = true }
		immediate := storagev1.VolumeBindingImmediate
		r.segments.set(nil, "zone=a")
		r.class("late", nil)
		r.class("unset", func(c *storagev1.StorageClass) { c.VolumeBindingMode = nil })
		r.class("immediate", func(c *storagev1.StorageClass) { c.VolumeBindingMode = &immediate })
		r.start()
		r.expect("zone=a immediate 0", "zone=a late 0", "zone=a unset 0")
	})
}

// The driver gets an unchanged copy of the class's parameters.
func TestRequestHasParametersAndSegment(t *testing.T) {
	bubble(t, func(r *fixture) {
		r.segments.set(nil, "zone=a,rack=1")
		parameters := map[string]string{"name": "c", "csi.storage.k8s.io/fstype": "ext4", "csi.storage.k8s.io/provisioner-secret-name": "s"}
		r.class("c", func(c *storagev1.StorageClass) { c.Parameters = parameters })
		r.start()
		req := r.driver.last
		if diff := cmp.Diff(parameters, req.GetParameters()); diff != "" {
			t.Error(diff)
		}
		if diff := cmp.Diff(map[string]string{"zone": "a", "rack": "1"}, req.GetAccessibleTopology().GetSegments()); diff != "" {
			t.Error(diff)
		}
		// external-provisioner pull/1193: drivers rejected a capability without an access mode.
		if req.GetVolumeCapabilities() != nil {
			t.Error("capabilities were named")
		}
		req.Parameters["name"] = "scribbled"
		class, err := r.c.cfg.Classes.Lister().Get("c")
		if err != nil || class.Parameters["name"] != "c" {
			t.Errorf("the cached class is %v, %v", class, err)
		}
	})
}

func TestDriverWithoutTopologyHasOneSegment(t *testing.T) {
	bubble(t, func(r *fixture) {
		r.tune = func(cfg *Config) { cfg.Segments = topology.Fixed{{}} }
		r.class("c", nil)
		r.driver.available[""] = 9
		r.start()
		r.expect("c 9")
		if obj := r.objects()[0]; obj.NodeTopology == nil || len(obj.NodeTopology.MatchLabels) > 0 {
			t.Errorf("the object is for %v, want all nodes", obj.NodeTopology)
		}
		if r.driver.last.GetAccessibleTopology() != nil {
			t.Error("a segment was named")
		}
		r.restart()
		r.expect("c 9")
		if n := r.writes(); n != 1 {
			t.Errorf("%d writes", n)
		}
		// The single segment is refreshed regardless of the affinity.
		before := r.driver.totalCalls()
		r.advance(2 * time.Second)
		r.c.Refresh("c", &v1.VolumeNodeAffinity{Required: &v1.NodeSelector{}})
		r.advance(2 * time.Second)
		if r.driver.totalCalls() == before {
			t.Error("it was not polled")
		}
	})
}

func TestOnlyAChangeIsWritten(t *testing.T) {
	withItems(t, "zone=a", func(r *fixture) {
		r.driver.available["zone=a"] = 1
		r.start()
		r.advance(time.Hour)
		if n := r.driver.called("zone=a c"); n < 50 || n > 76 {
			t.Errorf("asked %d times in an hour", n)
		}
		if n := r.writes(); n != 1 {
			t.Errorf("%d writes of the same", n)
		}
		for _, step := range []struct {
			do   func(*fakeDriver)
			want string
		}{
			{func(d *fakeDriver) { d.available["zone=a"] = 2 }, "zone=a c 2"},
			{func(d *fakeDriver) { d.largest["zone=a"] = 1 }, "zone=a c 2/1"},
			{func(d *fakeDriver) { d.largest["zone=a"] = 0 }, "zone=a c 2/0"},
			{func(d *fakeDriver) { delete(d.largest, "zone=a") }, "zone=a c 2"},
			{func(d *fakeDriver) { d.available["zone=a"] = 0 }, "zone=a c 0"},
		} {
			before := r.writes()
			r.driver.set(step.do)
			r.advance(10 * time.Minute)
			r.expect(step.want)
			if n := r.writes() - before; n != 1 {
				t.Errorf("%s: %d writes", step.want, n)
			}
		}
	})
}

// The object keeps its value, and the item backs off.
func TestFailedGetCapacityKeepsTheObject(t *testing.T) {
	for name, answer := range map[string]func() (*csi.GetCapacityResponse, error){
		"an error":        func() (*csi.GetCapacityResponse, error) { return nil, errDriver },
		"nothing":         func() (*csi.GetCapacityResponse, error) { return nil, nil },
		"a negative size": func() (*csi.GetCapacityResponse, error) { return &csi.GetCapacityResponse{AvailableCapacity: -1}, nil },
		"a negative largest": func() (*csi.GetCapacityResponse, error) {
			return &csi.GetCapacityResponse{AvailableCapacity: 3, MaximumVolumeSize: wrapperspb.Int64(-3)}, nil
		},
		"a panic": func() (*csi.GetCapacityResponse, error) { panic("oh") },
	} {
		t.Run(name, func(t *testing.T) {
			withItems(t, "zone=a zone=b", func(r *fixture) {
				r.driver.available = map[string]int64{"zone=a": 1, "zone=b": 1}
				r.start()
				r.driver.set(func(d *fakeDriver) {
					d.answer = func(_ context.Context, segment, _ string, _ int) (*csi.GetCapacityResponse, error) {
						if segment == "zone=a" {
							return answer()
						}
						return &csi.GetCapacityResponse{AvailableCapacity: 2}, nil
					}
				})
				r.advance(2 * time.Minute)
				r.expect("zone=a c 1", "zone=b c 2")
				r.expectMetric("ha_sidecar_capacity_failing", 1)
				if name == "a panic" {
					if r.metric("ha_sidecar_capacity_panics_total") == 0 {
						t.Error("the panic was not counted")
					}
				} else if r.metric("ha_sidecar_capacity_lookups_total{result=error}") == 0 {
					t.Error("the failure was not counted")
				}
				before := r.driver.called("zone=a c")
				r.advance(time.Hour)
				if n := r.driver.called("zone=a c") - before; n > 16 {
					t.Errorf("a failing item was polled %d times in an hour", n)
				}
				r.driver.set(func(d *fakeDriver) { d.answer = nil; d.available["zone=a"] = 4 })
				r.advance(7 * time.Minute)
				r.expect("zone=a c 4", "zone=b c 1")
				r.expectMetric("ha_sidecar_capacity_failing", 0)
			})
		})
	}
}

// pull/688: a hanging call times out, so other items proceed.
func TestAHangingCallIsEnded(t *testing.T) {
	withItems(t, "zone=a zone=b zone=c", func(r *fixture) {
		r.tune = func(cfg *Config) { cfg.Timeout = 5 * time.Second }
		r.driver.answer = func(ctx context.Context, segment, _ string, _ int) (*csi.GetCapacityResponse, error) {
			if segment == "zone=b" {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			return &csi.GetCapacityResponse{AvailableCapacity: 1}, nil
		}
		r.start()
		r.advance(5 * time.Second)
		r.expect("zone=a c 1", "zone=c c 1")
		r.stop() // must not wait for the call
	})
}

func TestAStopEndsACall(t *testing.T) {
	withItems(t, "zone=a", func(r *fixture) {
		r.tune = func(cfg *Config) { cfg.Timeout = time.Hour }
		r.driver.answer = func(ctx context.Context, _, _ string, _ int) (*csi.GetCapacityResponse, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		r.start()
		began := time.Now()
		r.stop()
		if took := time.Since(began); took > time.Second {
			t.Errorf("the stop took %v", took)
		}
	})
}

func TestObsoleteObjectsAreDeleted(t *testing.T) {
	bubble(t, func(r *fixture) {
		r.segments.set(nil, "zone=a", "zone=b")
		r.class("one", nil)
		r.class("two", nil)
		r.start()
		r.expect("zone=a one 0", "zone=a two 0", "zone=b one 0", "zone=b two 0")
		r.deleteClass("two")
		r.advance(time.Second)
		r.expect("zone=a one 0", "zone=b one 0")
		r.segments.set(nil, "zone=b", "zone=c")
		r.advance(time.Second)
		r.expect("zone=b one 0", "zone=c one 0")
		before := r.writes()
		r.segments.set(errors.New("not now"))
		r.advance(10 * time.Minute)
		r.expect("zone=b one 0", "zone=c one 0")
		if n := r.writes() - before; n > 0 {
			t.Errorf("%d writes while nothing was known", n)
		}
		r.segments.set(nil)
		r.advance(5 * time.Second)
		r.expect()
		r.expectMetric("csistoragecapacities_desired_goal", 0)
		calls := r.driver.totalCalls()
		r.advance(time.Hour)
		if n := r.driver.totalCalls() - calls; n > 0 {
			t.Errorf("asked %d times for segments that are gone", n)
		}
		r.segments.set(nil, "zone=b")
		r.advance(time.Second)
		r.expect("zone=b one 0")
	})
}

func TestRecreatedClassEndsTheBackoff(t *testing.T) {
	withItems(t, "zone=a", func(r *fixture) {
		r.driver.answer = func(_ context.Context, _, class string, _ int) (*csi.GetCapacityResponse, error) {
			if class == "c" {
				return nil, errDriver
			}
			return &csi.GetCapacityResponse{AvailableCapacity: 5}, nil
		}
		r.start()
		r.advance(time.Hour) // deep in backoff
		r.deleteClass("c")
		r.class("c", func(c *storagev1.StorageClass) { c.UID = "second"; c.Parameters["name"] = "better" })
		r.advance(time.Second)
		r.expect("zone=a c 5")
		// If the class is recreated for another driver, its objects are deleted.
		r.deleteClass("c")
		r.class("c", func(c *storagev1.StorageClass) { c.UID = "third"; c.Provisioner = "other.example.com" })
		r.advance(time.Second)
		r.expect()
	})
}

func TestOnlyOurObjectsAreTouched(t *testing.T) {
	withItems(t, "zone=a", func(r *fixture) {
		var kept []types.UID
		for _, o := range []*storagev1.CSIStorageCapacity{
			object("zone=a", "c", "other.example.com", ManagedByCentral),
			object("zone=a", "c", driverName, ManagedBy("n1")),
			object("zone=z", "c", driverName, "another"),
			{ObjectMeta: metav1.ObjectMeta{GenerateName: "x-", Namespace: namespace}, StorageClassName: "gone", Capacity: quantity(1)},
		} {
			kept = append(kept, r.add(o).UID)
		}
		elsewhere := object("zone=z", "c", driverName, ManagedByCentral)
		elsewhere.Namespace = "elsewhere"
		kept = append(kept, r.add(elsewhere).UID)
		r.start()
		kept = append(kept, r.add(object("zone=a", "c", driverName, ManagedBy("n2"))).UID)
		r.advance(time.Hour)
		left := map[types.UID]bool{}
		for _, o := range r.objects() {
			left[o.UID] = true
		}
		for _, uid := range kept {
			if !left[uid] {
				t.Errorf("object %s was deleted", uid)
			}
		}
		if len(left) != len(kept)+1 {
			t.Errorf("%d objects, want one more than %d", len(left), len(kept))
		}
	})
}

func TestExistingObjectsAreReused(t *testing.T) {
	withItems(t, "zone=a", func(r *fixture) {
		owner := &metav1.OwnerReference{APIVersion: "apps/v1", Kind: "Deployment", Name: "new", UID: "new"}
		r.tune = func(cfg *Config) { cfg.Owner = owner }
		old := object("zone=a", "c", driverName, ManagedByCentral)
		old.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: "old", UID: "old"}}
		first := r.add(old)
		younger := object("zone=a", "c", driverName, ManagedByCentral)
		younger.CreationTimestamp = metav1.NewTime(time.Now().Add(time.Second))
		r.add(younger)
		r.add(object("zone=gone", "c", driverName, ManagedByCentral))
		r.add(object("zone=a", "gone", driverName, ManagedByCentral))
		malformed := object("zone=a", "c", driverName, ManagedByCentral)
		malformed.NodeTopology.MatchExpressions = []metav1.LabelSelectorRequirement{{Key: "x", Operator: metav1.LabelSelectorOpExists}}
		r.add(malformed)
		nowhere := object("zone=a", "c", driverName, ManagedByCentral)
		nowhere.NodeTopology = nil
		r.add(nowhere)
		r.driver.available["zone=a"] = 1
		r.start()
		r.expect("zone=a c 1")
		if got := r.objects()[0]; got.UID != first.UID || len(got.OwnerReferences) != 1 || got.OwnerReferences[0].UID != "new" {
			t.Errorf("%s of %v is left", got.UID, got.OwnerReferences)
		}
		if n := r.count("create"); n > 0 {
			t.Errorf("%d created", n)
		}
		writes := r.writes()
		r.restart()
		r.advance(10 * time.Minute)
		if n := r.writes() - writes; n > 0 {
			t.Errorf("%d writes of a process that had nothing to change", n)
		}
	})
}

func TestManualChangesAreReverted(t *testing.T) {
	withItems(t, "zone=a", func(r *fixture) {
		r.driver.available["zone=a"] = 3
		r.start()
		fakeapi.Delete[storagev1.CSIStorageCapacity](r.api, namespace, r.objects()[0].Name)
		r.advance(time.Second)
		r.expect("zone=a c 3")
		r.advance(time.Second)
		r.add(object("zone=a", "c", driverName, ManagedByCentral))
		r.add(object("zone=b", "c", driverName, ManagedByCentral))
		r.advance(2 * time.Second)
		r.expect("zone=a c 3")
		fakeapi.Edit(r.api, namespace, r.objects()[0].Name, func(o *storagev1.CSIStorageCapacity) { o.Capacity = quantity(99) })
		r.advance(2 * time.Minute)
		r.expect("zone=a c 3")
	})
}

// A reply that is lost may have created the object.
func TestALostReplyLeavesOneObject(t *testing.T) {
	for _, verb := range []string{"create", "patch", "delete"} {
		t.Run(verb, func(t *testing.T) {
			withItems(t, "zone=a zone=b", func(r *fixture) {
				lost := 0
				r.setFault(func(v string) (before, after error) {
					if v == verb && lost < 3 {
						lost++
						return nil, errors.New("connection reset")
					}
					return nil, nil
				})
				r.start()
				r.driver.set(func(d *fakeDriver) { d.available["zone=a"] = 8 })
				r.segments.set(nil, "zone=a")
				r.advance(10 * time.Minute)
				r.expect("zone=a c 8")
				if lost == 0 {
					t.Error("nothing was lost")
				}
			})
		})
	}
}

// Nor does the lag cause a patch of a stale version.
func TestALaggingInformerMakesNoSecondObject(t *testing.T) {
	bubble(t, func(r *fixture) {
		r.api.PrependWatchReactor(capacities.Resource, clienttesting.DefaultWatchReactor(watch.NewFake(), nil))
		r.segments.set(nil, "zone=a", "zone=b")
		r.class("c", nil)
		r.start()
		for bytes := range int64(5) {
			r.driver.set(func(d *fakeDriver) { d.available["zone=a"] = bytes + 1 })
			r.advance(5 * time.Minute)
			r.expect(fmt.Sprintf("zone=a c %d", bytes+1), "zone=b c 0")
		}
		r.segments.set(nil, "zone=b")
		r.advance(time.Second)
		r.expect("zone=b c 0")
		if created, all := r.count("create"), r.writes(); created != 2 || all != 8 {
			t.Errorf("%d created, %d writes in all", created, all)
		}
		r.expectMetric("ha_sidecar_capacity_writes_total{result=error,verb=patch}", 0)
	})
}

func TestAConflictIsNotForced(t *testing.T) {
	withItems(t, "zone=a", func(r *fixture) {
		r.start()
		conflicts := 0
		r.setFault(func(verb string) (before, after error) {
			if verb != "create" && conflicts < 2 {
				conflicts++
				return conflict("x"), nil
			}
			return nil, nil
		})
		r.driver.set(func(d *fakeDriver) { d.available["zone=a"] = 8 })
		r.advance(5 * time.Minute)
		r.expect("zone=a c 8")
		if conflicts != 2 {
			t.Errorf("%d conflicts", conflicts)
		}
	})
}

func TestAFollowerDoesNothing(t *testing.T) {
	bubble(t, func(r *fixture) {
		leads := make(chan bool, 1)
		leads <- false
		r.tune = func(cfg *Config) {
			cfg.IsLeader = func() bool { l := <-leads; leads <- l; return l }
		}
		r.segments.set(nil, "zone=a")
		r.class("c", nil)
		r.add(object("zone=gone", "c", driverName, ManagedByCentral))
		r.start()
		r.advance(10 * time.Minute)
		if r.driver.totalCalls() > 0 || r.writes() > 0 {
			t.Errorf("%d calls and %d writes", r.driver.totalCalls(), r.writes())
		}
		<-leads
		leads <- true
		r.advance(10 * time.Minute)
		r.expect("zone=a c 0")
	})
}

func TestRunIsCalledOnce(t *testing.T) {
	bubble(t, func(r *fixture) {
		r.start()
		if err := r.c.Run(t.Context()); err == nil {
			t.Error("it ran twice")
		}
	})
}

func TestAConfigIsChecked(t *testing.T) {
	bubble(t, func(r *fixture) {
		for name, change := range map[string]func(*Config){
			"DriverName must be set":   func(c *Config) { c.DriverName = "" },
			"DriverName is \"a/b\"":    func(c *Config) { c.DriverName = "a/b" },
			"ManagedBy must be set":    func(c *Config) { c.ManagedBy = "" },
			"ManagedBy is":             func(c *Config) { c.ManagedBy = strings.Repeat("x", 64) },
			"Namespace must be set":    func(c *Config) { c.Namespace = "" },
			"Driver, Segments, Client": func(c *Config) { c.Driver = nil },
			"Segments, Client":         func(c *Config) { c.Segments = nil },
			"Client and":               func(c *Config) { c.Client = nil },
			"Classes must":             func(c *Config) { c.Classes = nil },
			"Threads is -1":            func(c *Config) { c.Threads = -1 },
			"PollInterval -1s":         func(c *Config) { c.PollInterval = -time.Second },
			"Timeout -1s":              func(c *Config) { c.Timeout = -time.Second },
			"RetryIntervalStart 10m0s": func(c *Config) { c.RetryIntervalStart, c.RetryIntervalMax = 10*time.Minute, time.Minute },
			"RetryIntervalStart -1s":   func(c *Config) { c.RetryIntervalStart = -time.Second },
			"duplicate metrics collector": func(c *Config) {
				if _, err := New(*c); err != nil {
					t.Fatal(err)
				}
			},
		} {
			r.registry = metrics.NewKubeRegistry()
			cfg, _ := r.config()
			change(&cfg)
			if _, err := New(cfg); err == nil || !strings.Contains(err.Error(), name) {
				t.Errorf("want an error that contains %q, got %v", name, err)
			}
		}
		cfg, _ := r.config()
		cfg, err := cfg.withDefaults()
		if err != nil || cfg.Threads != 1 || cfg.PollInterval != time.Minute || cfg.RetryIntervalStart != time.Second || cfg.RetryIntervalMax != 5*time.Minute || cfg.Timeout != 10*time.Second {
			t.Errorf("defaults are %+v, %v", cfg, err)
		}
	})
}
