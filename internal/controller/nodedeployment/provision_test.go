package nodedeployment

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/tools/record"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// nodeDriver provisions on one node until its capacity is used up.
type nodeDriver struct {
	*Sharer
	name     string
	mu       sync.Mutex
	capacity int
	created  map[string]bool
	calls    int
}

func (d *nodeDriver) Provision(provisioner.VolumeOptions) (*v1.PersistentVolume, error) {
	return nil, errors.New("ProvisionExt is to be asked")
}
func (d *nodeDriver) Delete(*v1.PersistentVolume) error { return errors.New("nothing is deleted") }

func (d *nodeDriver) ProvisionExt(_ context.Context, options provisioner.VolumeOptions) (*v1.PersistentVolume, provisioner.ProvisioningState, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.calls++
	if d.capacity == 0 {
		return nil, provisioner.ProvisioningReschedule, errors.New("resource exhausted")
	}
	d.capacity--
	d.created[options.PVC.Name] = true
	return &v1.PersistentVolume{Spec: v1.PersistentVolumeSpec{PersistentVolumeSource: v1.PersistentVolumeSource{
		CSI: &v1.CSIPersistentVolumeSource{Driver: driver, VolumeHandle: d.name + "/" + options.PVName}}}}, provisioner.ProvisioningFinished, nil
}

// cluster has many nodes, each with its own controller and informers.
type cluster struct {
	api   *api
	nodes []*nodeDriver
}

// newCluster runs a node for each capacity, which is a number of volumes.
func newCluster(t *testing.T, a *api, capacities []int, getCapacity bool, change ...func(*Config)) *cluster {
	t.Helper()
	c := &cluster{api: a}
	stop := make(chan struct{})
	var running sync.WaitGroup
	t.Cleanup(func() {
		close(stop)
		running.Wait()
	})
	for i, capacity := range capacities {
		node := &nodeDriver{name: fmt.Sprintf("node-%d", i), capacity: capacity, created: map[string]bool{}}
		factory := fakeapi.NewInformers(a)
		cfg := Config{
			Node: node.name, Place: at(t, map[string]string{"node": node.name}), Immediate: true, Client: a,
			Classes: factory.Storage().V1().StorageClasses().Lister(),
		}
		if getCapacity {
			cfg.HasRoom = func(context.Context, *v1.PersistentVolumeClaim, *storagev1.StorageClass) (bool, error) {
				node.mu.Lock()
				defer node.mu.Unlock()
				return node.capacity > 0, nil
			}
		}
		for _, f := range change {
			f(&cfg)
		}
		var err error
		if node.Sharer, err = New(cfg); err != nil {
			t.Fatal(err)
		}
		ctrl := provisioner.NewProvisionController(a, 0, driver, node, "", true, 0,
			provisioner.WithInformerFactory(factory), provisioner.WithEventRecorder(&record.FakeRecorder{}), provisioner.WithoutRetryLimit())
		factory.Start(stop)
		running.Go(func() { ctrl.Run(stop); factory.Shutdown() })
		c.nodes = append(c.nodes, node)
	}
	return c
}

// check verifies that each claim has one volume, on its selected node.
func (c *cluster) check(t *testing.T, claims int) {
	t.Helper()
	created := map[string]string{}
	for _, node := range c.nodes {
		node.mu.Lock()
		for claim := range node.created {
			if other, twice := created[claim]; twice {
				t.Errorf("claim %s was provisioned on %s and on %s", claim, other, node.name)
			}
			created[claim] = node.name
		}
		node.mu.Unlock()
	}
	if len(created) != claims {
		t.Errorf("%d of %d claims were provisioned", len(created), claims)
	}
	for claim, node := range created {
		if got := provisioner.SelectedNode(c.api.claim(claim)); got != node {
			t.Errorf("claim %s was provisioned on %s and names %s", claim, node, got)
		}
		pv, err := c.api.CoreV1().PersistentVolumes().Get(t.Context(), "pvc-uid-"+claim, metav1.GetOptions{})
		if err != nil || pv.Spec.CSI.VolumeHandle != node+"/"+pv.Name {
			t.Errorf("the PersistentVolume of claim %s on %s: %v, %v", claim, node, pv, err)
		}
	}
}

// Nodes, claims and capacities vary, but the total capacity suffices. There are only two possible delays, so
// that attempts collide.
func TestExactlyOneNodeProvisions(t *testing.T) {
	coarse := func(cfg *Config) { cfg.Random = func() float64 { return float64(rand.IntN(2)) / 2 } }
	conflicts := 0
	for seed := range uint64(12) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			nodes, claims := 1+random.IntN(8), 1+random.IntN(15)
			getCapacity := random.IntN(2) == 0
			capacities := make([]int, nodes)
			for range claims + random.IntN(3) {
				capacities[random.IntN(nodes)]++
			}
			objects := []runtime.Object{newClass("fast")}
			for i := range claims {
				objects = append(objects, newClaim(fmt.Sprintf("c%d", i), "fast"))
			}
			c := newCluster(t, newAPI(objects...), capacities, getCapacity, coarse)
			// Without GET_CAPACITY, each node may try each claim in vain.
			synctest.Sleep(30 * time.Minute)
			c.check(t, claims)
			calls := 0
			for _, node := range c.nodes {
				calls += node.calls
			}
			conflicts += c.api.conflicts()
			t.Logf("seed %d: %d claims, capacities %v, GET_CAPACITY %v: %d calls, %d writes, %d conflicts", seed, claims, capacities, getCapacity, calls, c.api.writes.Load(), c.api.conflicts())
		})
	}
	if conflicts < 10 {
		t.Errorf("%d conflicts in all: the nodes did not compete", conflicts)
	}
}

// All claims are acquired within the first window, although there are more claims than workers.
func TestWaitingCostsNoWorker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		objects := []runtime.Object{newClass("fast")}
		for i := range 100 {
			objects = append(objects, newClaim(fmt.Sprintf("c%d", i), "fast"))
		}
		c := newCluster(t, newAPI(objects...), []int{100}, true)
		synctest.Sleep(DefaultBaseDelay + time.Second) // and a retry
		c.check(t, 100)
	})
}

// If the selected node lacks capacity, the claim returns to the scheduler and no node acquires it.
func TestDelayedBindingFollowsTheScheduler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		delayed := storagev1.VolumeBindingWaitForFirstConsumer
		class := newClass("fast", func(c *storagev1.StorageClass) { c.VolumeBindingMode = &delayed })
		a := newAPI(class, newClaim("c", "fast"))
		c := newCluster(t, a, []int{0, 1}, true)
		choose := func(node string) {
			fakeapi.Edit(a.Server, "default", "c", selectedBy(node))
			synctest.Sleep(time.Second)
		}
		synctest.Sleep(time.Hour)
		if a.writes.Load() > 0 {
			t.Fatal("a node acquired a claim that waits for a pod")
		}
		choose("node-0")
		live := a.claim("c")
		if node, still := live.Annotations[provisioner.AnnotationSelectedNode]; still || a.writes.Load() > 0 || c.nodes[0].calls != 1 {
			t.Errorf("the claim names %q, after %d tries and %d writes", node, c.nodes[0].calls, a.writes.Load())
		}
		choose("node-1")
		c.check(t, 1)
	})
}

// This works without GET_CAPACITY.
func TestAClaimThatDoesNotFitMovesOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI(newClass("fast"), newClaim("c", "fast", selectedBy("node-0")))
		c := newCluster(t, a, []int{0, 1}, false)
		synctest.Sleep(10 * time.Minute)
		c.check(t, 1)
	})
}
