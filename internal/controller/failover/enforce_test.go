package failover

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-logr/logr"
	v1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/klog/v2"
	"pgregory.net/rapid"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/hacontroller"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
	"github.com/ha-sidecar/ha-sidecar/test/kit/plantest"
)

var incidents = flag.Int("incidents", 30, "how many random clusters TestForecastIsWhatEnforceDoes tries")

const (
	// horizon outlasts all waits in a cluster of drawIncident: 14 pods at one a minute, after a maintenance.
	horizon = 18 * time.Minute
	// promptly allows for a sidecar's turn before the power fence.
	promptly = plantest.SidecarGrace + 2*powerPoll
	// powerPoll is how often the simulated power fence asks for work.
	powerPoll = 5 * time.Second
)

// The real controllers run on a random cluster. First comes the forecast, then the failure, and then the pods must
// leave or stay as predicted. Case N is the same in each run: -run 'TestForecastIsWhatEnforceDoes/^N$'.
func TestForecastIsWhatEnforceDoes(t *testing.T) {
	counts, generator := map[string]int{}, rapid.Custom(plantest.DrawIncident)
	for seed := range *incidents {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				e := startEnforcing(t, generator.Example(seed))
				if len(e.Verdicts) > 0 {
					time.Sleep(horizon) // the moves of earlier failures end
				}
				pods, err := e.c.Forecast(t.Context(), []string{e.Node})
				if err != nil {
					t.Fatal(err)
				}
				e.fail()
				time.Sleep(horizon)
				for _, p := range pods {
					o := e.OutcomeOf(p)
					counts[plantest.RenderOutcome(o)]++
					if why := e.contradicts(p.Name, o); why != "" {
						t.Errorf("%s of %s: %s is predicted as %+v, but %s in\n%s\n%s",
							e.Failure, e.Node, p.Name, o, why, strings.Join(e.Lines, "\n"), plantest.RenderDecision(plantest.DecisionOf(e.c.Plan()), time.Now()))
					}
				}
			})
		})
	}
	for _, outcome := range slices.Sorted(maps.Keys(counts)) {
		t.Logf("%6d %s", counts[outcome], outcome)
	}
}

// enforcement runs failover and hacontroller. It simulates the kubelets, the fences, and what Kubernetes does
// once a pod has stopped.
type enforcement struct {
	plantest.Incident
	c      *Controller
	api    *fakeapi.Server
	health *health
	ctx    context.Context
	wg     sync.WaitGroup

	mu     sync.Mutex
	left   map[string]exit
	fenced map[string]bool
	// upset is true once the node is switched off, or a pod stops there unasked. Blocked pods may then leave.
	upset bool
}

// exit is how and when a pod was made to leave.
type exit struct {
	way status.Way
	at  time.Time
}

// stopsUnasked is the way of a pod that was being deleted before the failure.
const stopsUnasked status.Way = "unasked"

func startEnforcing(t *testing.T, in plantest.Incident) *enforcement {
	time.Sleep(time.Until(in.Now))
	ctx, cancel := context.WithCancel(klog.NewContext(t.Context(), logr.Discard()))
	e := &enforcement{
		Incident: in, api: fakeapi.New(in.Objects()...), ctx: ctx, left: map[string]exit{}, fenced: map[string]bool{},
		health: &health{verdicts: in.ListVerdicts(), changed: make(chan struct{}, 1)},
	}
	e.api.PrependReactor("create", "pods/eviction", e.evict)
	e.api.PrependReactor("delete", "pods", e.noteDeletion)
	factory, failing, policy := fakeapi.NewInformers(e.api), make(chan string, 256), in.Policy
	// A forecast shows the circuit breaker as it is, so no trial may begin.
	policy.HoldOff, policy.MaintenanceTimeout, policy.StormCooldown, policy.StormWindow = 0, 2*time.Minute, 3*horizon, 3*horizon
	if policy.Drivers.IsCluster() {
		policy.Drivers = volume.ClusterDrivers(nil, func(driver string) bool { return in.Sidecars[driver] })
	}
	var err error
	if e.c, err = New(Config{Policy: policy, Health: e.health, Leases: e.health, Informers: factory, Failing: failing, Fences: in.Offers}); err != nil {
		t.Fatal(err)
	}
	options := []hacontroller.Option{
		hacontroller.WithDrivers(policy.Drivers), hacontroller.WithInformerFactory(factory), hacontroller.WithTargets(e.c),
		hacontroller.WithStrictScope(), hacontroller.WithRecovery(e.c.Cleared), hacontroller.WithReconcileInterval(horizon / 3),
	}
	switch in.Fence {
	case plantest.FenceDetach:
		options = append(options, hacontroller.WithFencer(e))
	case plantest.FenceNetwork:
		options = append(options, hacontroller.WithFence(volume.ScopeDriver, e))
	case plantest.FencePower:
		e.wg.Go(e.switchOffMachines)
	}
	if policy.TrustNodeDeletion {
		options = append(options, hacontroller.WithNodeDeletionTrust())
	}
	mover := hacontroller.NewHAController("test", e.api, failing, options...)
	factory.Start(ctx.Done())
	e.wg.Go(func() { _ = e.c.Run(ctx) })
	e.wg.Go(func() { _ = mover.Run(ctx) })
	t.Cleanup(func() { cancel(); e.wg.Wait(); factory.Shutdown() })
	for _, pod := range in.Pods {
		if at := pod.DeletionTimestamp; at != nil && at.After(in.Now) {
			e.stopAfter(at.Sub(in.Now), pod, stopsUnasked)
		}
	}
	synctest.Sleep(time.Second)
	return e
}

// fail makes the failure happen, and forgets the moves before it.
func (e *enforcement) fail() {
	e.mu.Lock()
	e.left, e.upset = map[string]exit{}, false
	e.mu.Unlock()
	e.Now = time.Now()
	maps.DeleteFunc(e.Pods, func(_ string, pod *v1.Pod) bool { return fakeapi.Get[v1.Pod](e.api, pod.Namespace, pod.Name) == nil })
	e.Strike()
	fakeapi.Edit(e.api, "", e.Node, func(node *v1.Node) { node.Status.Conditions = e.Nodes[e.Node].Status.Conditions })
	synctest.Wait()
	e.health.set(e.ListVerdicts()...)
}

// contradicts says how a pod has not done as predicted, or returns "".
func (e *enforcement) contradicts(pod string, o status.Outcome) string {
	e.mu.Lock()
	defer e.mu.Unlock()
	x, left := e.left[pod]
	// The hold of a node that has no fenced volume yields to a pod without another node.
	mayLeave := e.upset || strings.Contains(o.Message, "would be deleted, but no node") || o.Reason == string(move.NoFreeNode) && strings.Contains(o.Message, "held")
	switch after := x.at.Sub(e.Now); {
	case o.Protected() && !left:
		return "it stays"
	case x.way == stopsUnasked, !left:
	case !o.Protected() && !mayLeave, o.Protected() && x.way != o.Way:
		return fmt.Sprintf("it leaves by %q", x.way)
	case o.Result == status.Moves && after > promptly+e.timeToStop(o):
		return fmt.Sprint("it leaves after ", after)
	}
	return ""
}

// timeToStop is what hacontroller gives a stuck pod on a Ready node before the fence.
func (e *enforcement) timeToStop(o status.Outcome) time.Duration {
	if o.Way == status.Fence && plantest.IsReady(e.Nodes[e.Node]) {
		return hacontroller.DefaultEvictDeadline
	}
	return 0
}

// note keeps the first way in which a pod is made to leave.
func (e *enforcement) note(pod *v1.Pod, way status.Way) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if _, known := e.left[pod.Name]; !known {
		e.left[pod.Name] = exit{way, time.Now()}
		e.upset = e.upset || pod.Spec.NodeName == e.Node && (way == stopsUnasked || way == status.PowerFence)
	}
}

func (e *enforcement) evict(action clienttesting.Action) (bool, runtime.Object, error) {
	name := action.(clienttesting.CreateAction).GetObject().(*policyv1.Eviction).Name
	if pod := fakeapi.Get[v1.Pod](e.api, action.GetNamespace(), name); pod != nil {
		e.note(pod, status.Eviction)
		fakeapi.Edit(e.api, pod.Namespace, name, func(pod *v1.Pod) {
			pod.DeletionTimestamp, pod.DeletionGracePeriodSeconds = new(metav1.Now()), new(int64(30))
		})
		e.stopAfter(2*time.Second, pod, status.Eviction)
	}
	return true, nil, nil
}

// stopAfter lets a kubelet that responds stop a pod. Its successor takes a place on the spare node, and the
// volumes that no other pod uses there are detached.
func (e *enforcement) stopAfter(d time.Duration, pod *v1.Pod, way status.Way) {
	e.wg.Go(func() {
		if !e.pause(d) || !plantest.IsReady(fakeapi.Get[v1.Node](e.api, "", pod.Spec.NodeName)) || fakeapi.Get[v1.Pod](e.api, pod.Namespace, pod.Name) == nil {
			return
		}
		if e.note(pod, way); way == status.Eviction {
			e.api.Add(&v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: pod.Namespace, GenerateName: "successor-"}, Spec: v1.PodSpec{NodeName: "spare"}})
		}
		fakeapi.Delete[v1.Pod](e.api, pod.Namespace, pod.Name)
		for _, claim := range kube.ClaimNames(pod) {
			if !slices.ContainsFunc(fakeapi.List[v1.Pod](e.api), func(other *v1.Pod) bool {
				return other.Spec.NodeName == pod.Spec.NodeName && !kube.Finished(other) && slices.Contains(slices.Collect(maps.Values(kube.ClaimNames(other))), claim)
			}) {
				fakeapi.Delete[storagev1.VolumeAttachment](e.api, "", "va-"+claim+"-"+pod.Spec.NodeName)
			}
		}
	})
}

func (e *enforcement) noteDeletion(action clienttesting.Action) (bool, runtime.Object, error) {
	if pod := fakeapi.Get[v1.Pod](e.api, action.GetNamespace(), action.(clienttesting.DeleteAction).GetName()); pod != nil {
		way := status.Way("force alone")
		e.mu.Lock()
		if plantest.IsOff(e.World, fakeapi.Get[v1.Node](e.api, "", pod.Spec.NodeName)) {
			way = status.MachineOff
		} else if e.fenced[pod.Spec.NodeName] {
			way = status.Fence
		}
		e.mu.Unlock()
		e.note(pod, way)
	}
	return false, nil, nil
}

// Fence implements hacontroller.Fencer.
func (e *enforcement) Fence(_ context.Context, va *storagev1.VolumeAttachment) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.fenced[va.Spec.NodeName] = true
	return nil
}

// Unfence implements hacontroller.Fencer.
func (e *enforcement) Unfence(context.Context, string) error { return nil }

// switchOffMachines is the power fence. Kubernetes deletes all pods of a node with its taint.
func (e *enforcement) switchOffMachines() {
	for e.pause(powerPoll) {
		for _, name := range e.c.NodesWithOrder(plan.SwitchMachineOff) {
			fakeapi.Edit(e.api, "", name, func(node *v1.Node) {
				node.Spec.Taints = append(node.Spec.Taints, v1.Taint{Key: v1.TaintNodeOutOfService, Effect: v1.TaintEffectNoExecute})
			})
			for _, pod := range fakeapi.List[v1.Pod](e.api) {
				if pod.Spec.NodeName == name {
					e.note(pod, status.PowerFence)
					fakeapi.Delete[v1.Pod](e.api, pod.Namespace, pod.Name)
				}
			}
		}
	}
}

// pause reports whether the test goes on after d.
func (e *enforcement) pause(d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-e.ctx.Done():
		return false
	}
}
