//go:build integration

package massfailure

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
)

const (
	breakerOpen = "more than --max-failing-nodes fail"
	stillAlive  = "the nodes renew their Leases"
)

var failures = []failure{
	{
		name: "30% of the nodes fail", most: maxFailing, why: breakerOpen, sample: true,
		trigger: func(ctx context.Context, w *world) error { return w.powerOff(ctx, w.Nodes[:3]) },
	},
	{
		name: "30% of the nodes fail, --storm-cooldown=5s", least: 3, most: 3, why: "one moves as a trial, and more once it runs",
		configure: args("--storm-cooldown=5s"),
		trigger: func(ctx context.Context, w *world) error {
			if err := w.powerOff(ctx, w.Nodes[:3]); err != nil {
				return err
			}
			return w.Await(ctx, "all three pods are moved", func() bool { return w.moved() == 3 })
		},
	},
	{
		name: "all nodes fail", most: maxFailing, why: breakerOpen,
		trigger: func(ctx context.Context, w *world) error { return w.powerOff(ctx, w.Nodes) },
	},
	{
		name: "30% of the nodes are cut off and come back, again and again", most: maxFailing, why: "no more nodes than --max-failing-nodes are held",
		trigger: func(ctx context.Context, w *world) error { return w.flap(ctx, w.Nodes[:3]) },
	},
	{
		name: "30% of the nodes report Ready=False every other 3 s", why: "their kubelets still stop pods",
		configure: breakerOff,
		trigger: func(ctx context.Context, w *world) error {
			for i := range 10 {
				if err := w.setReady(ctx, w.Nodes[:3], i%2 == 1); err != nil {
					return err
				}
			}
			return nil
		},
	},
	{
		name: "kube-controller-manager loses its watch of Leases (KK85221, KK120328)", why: stillAlive, sample: true,
		configure: separateControllerManager(), trigger: loseLeases,
	},
	{name: "the API server is away for 30 s", why: stillAlive, configure: separateControllerManager(), trigger: restart},
	{name: "the API server is away for 30 s, --node-failure=lease", why: stillAlive, configure: separateControllerManager("--node-failure=lease"), trigger: restart},
	{
		name: "the clock is set an hour ahead, and one node fails (KK108844)", least: 1, most: 1, why: "the others are well",
		configure: steppedClock, trigger: func(ctx context.Context, w *world) error { return w.step(ctx, time.Hour) },
	},
	{
		name: "the clock is set an hour back, and one node fails", least: 1, most: 1, why: "the others are well",
		configure: steppedClock, trigger: func(ctx context.Context, w *world) error { return w.step(ctx, -time.Hour) },
	},
	{
		// Until the fence is recorded, the next leader decides anew.
		name: "two nodes fail, the leader ends at the first fence, and two more fail", least: 1, most: maxFailing, why: breakerOpen,
		configure: func(_ *testing.T, c *rig.Config) { c.Replicas = 2 },
		trigger: func(ctx context.Context, w *world) error {
			begun := time.Now()
			if err := w.inject(ctx, w.Nodes[:2], nodectl.PowerOff); err != nil {
				return err
			}
			if err := w.Await(ctx, "a fence is recorded", func() bool {
				_, recorded := w.Observer.First(begun, func(ch rig.Change) bool {
					va, ok := ch.New.(*storagev1.VolumeAttachment)
					return ok && volume.Fenced(va)
				})
				return recorded
			}); err != nil {
				return err
			}
			w.Leader().Kill()
			if err := w.powerOff(ctx, w.Nodes[2:4]); err != nil {
				return err
			}
			return w.Await(ctx, "there is another leader", func() bool { return w.Leader() != nil })
		},
	},
}

func args(args ...string) func(*testing.T, *rig.Config) {
	return func(_ *testing.T, c *rig.Config) { c.SidecarArgs = append(c.SidecarArgs, args...) }
}

// breakerOff disables the circuit breaker, so that only the per-node checks prevent moves.
func breakerOff(_ *testing.T, c *rig.Config) {
	c.Values = append(c.Values, "failover.maxFailingNodes=100%")
}

// separateControllerManager lets kube-controller-manager and the leader survive an API server outage and see only stale node
// Leases.
func separateControllerManager(more ...string) func(*testing.T, *rig.Config) {
	return func(t *testing.T, c *rig.Config) {
		breakerOff(t, c)
		args(more...)(t, c)
		c.Values = append(c.Values, "leaderElection.leaseDuration=3m", "leaderElection.renewDeadline=2m")
		c.ControllerManagerApart = true
		// With this gate on, kube-controller-manager would first read each Lease from the API server.
		c.ClusterArgs = append(c.ClusterArgs, "kube-controller-manager=--feature-gates=NodeControllerLeaseCircuitBreaker=false")
	}
}

func restart(ctx context.Context, w *world) error { return w.RestartCluster(ctx, 30*time.Second) }

func (w *world) inject(ctx context.Context, nodes []*rig.Node, fault nodectl.Fault) error {
	errs := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, n := range nodes {
		wg.Go(func() { errs[i] = n.Agent.Inject(ctx, fault) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// powerOff powers the nodes off together and waits until they are marked unreachable.
func (w *world) powerOff(ctx context.Context, nodes []*rig.Node) error {
	if err := w.inject(ctx, nodes, nodectl.PowerOff); err != nil {
		return err
	}
	return w.awaitUnreachable(ctx, nodes)
}

// awaitUnreachable waits until each node has been marked unreachable. A node that is alive corrects that
// within seconds, so the nodes may never be unreachable at the same time.
func (w *world) awaitUnreachable(ctx context.Context, nodes []*rig.Node) error {
	begun := time.Now()
	return w.Await(ctx, "each node has been unreachable", func() bool {
		return !slices.ContainsFunc(nodes, func(n *rig.Node) bool {
			_, marked := w.Observer.First(begun, func(ch rig.Change) bool {
				node, ok := ch.New.(*v1.Node)
				return ok && node.Name == n.Name && ready(node) == v1.ConditionUnknown
			})
			return !marked && ready(w.Node(n.Name)) != v1.ConditionUnknown
		})
	})
}

func ready(node *v1.Node) v1.ConditionStatus {
	for _, c := range node.Status.Conditions {
		if c.Type == v1.NodeReady {
			return c.Status
		}
	}
	return ""
}

// flap partitions each node in turn until it is marked unreachable, for three rounds.
func (w *world) flap(ctx context.Context, nodes []*rig.Node) error {
	for range 3 {
		for _, n := range nodes {
			if err := n.Agent.Inject(ctx, nodectl.Partition); err != nil {
				return err
			}
			if err := w.awaitUnreachable(ctx, []*rig.Node{n}); err != nil {
				return err
			}
			if err := n.Agent.Release(ctx, nodectl.Partition); err != nil {
				return err
			}
		}
	}
	return nil
}

// setReady sets the nodes' Ready condition, as their kubelets would, and waits three seconds.
func (w *world) setReady(ctx context.Context, nodes []*rig.Node, isReady bool) error {
	status := v1.ConditionFalse
	if isReady {
		status = v1.ConditionTrue
	}
	patch := fmt.Appendf(nil, `{"status":{"conditions":[{"type":"Ready","status":%q,"reason":"KubeletNotReady"}]}}`, status)
	for _, n := range nodes {
		if _, err := w.Client.CoreV1().Nodes().Patch(ctx, n.Name, types.StrategicMergePatchType, patch, metav1.PatchOptions{}, "status"); err != nil {
			return fmt.Errorf("writing the status of %s: %w", n.Name, err)
		}
	}
	select {
	case <-time.After(3 * time.Second):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// loseLeases stalls kube-controller-manager's Lease watch and waits until all nodes are marked
// unreachable.
func loseLeases(ctx context.Context, w *world) error {
	lost, lose := context.WithCancel(ctx)
	w.t.Cleanup(lose)
	// All controllers use the proxy's administrator credentials.
	proxy, err := rig.StartAPIProxy(w.Cluster.RESTConfig(), func(rw http.ResponseWriter, r *http.Request, upstream http.Handler) {
		if !strings.HasSuffix(r.URL.Path, "/leases") || r.URL.Query().Get("watch") == "" {
			upstream.ServeHTTP(rw, r)
			return
		}
		if lost.Err() != nil {
			rw.WriteHeader(http.StatusOK)
			_ = http.NewResponseController(rw).Flush()
			<-r.Context().Done()
			return
		}
		until, cancel := context.WithCancel(r.Context())
		defer cancel()
		defer context.AfterFunc(lost, cancel)()
		upstream.ServeHTTP(rw, r.WithContext(until))
	})
	if err != nil {
		return err
	}
	w.t.Cleanup(func() {
		rig.Check(w.t, w.StopControllerManager())
		proxy.Stop()
	})
	kubeconfig, err := proxy.Kubeconfig(filepath.Join(w.Cluster.Dir(), "kube-controller-manager.kubeconfig"))
	if err != nil {
		return err
	}
	if err := w.StopControllerManager(); err != nil {
		return err
	}
	if err := w.StartControllerManager(ctx, "--kubeconfig="+kubeconfig, "--use-service-account-credentials=false"); err != nil {
		return err
	}
	lose()
	return w.awaitUnreachable(ctx, w.Nodes)
}

const stepFile = "WALL_CLOCK_STEP"

// steppedClock runs a ha-sidecar whose wall clock can be set: see hack/stepped.sh.
func steppedClock(t *testing.T, c *rig.Config) {
	c.Release = rig.Release{Program: filepath.Join("stepped", "ha-sidecar"), Chart: rig.Current.Chart}
	t.Setenv(stepFile, filepath.Join(c.Dir, "step"))
}

// step steps ha-sidecar's wall clock and then powers off a node.
func (w *world) step(ctx context.Context, by time.Duration) error {
	if err := os.WriteFile(os.Getenv(stepFile), fmt.Append(nil, int(by.Seconds())), 0o600); err != nil {
		return err
	}
	if err := w.Await(ctx, "ha-sidecar renews its Lease by the new clock", func() bool {
		leases, err := w.Client.CoordinationV1().Leases(rig.SidecarNamespace).List(ctx, metav1.ListOptions{})
		return err == nil && len(leases.Items) > 0 && time.Since(leases.Items[0].Spec.RenewTime.Time.Add(-by)).Abs() < by.Abs()/2
	}); err != nil {
		return err
	}
	return w.powerOff(ctx, w.Nodes[:1])
}
