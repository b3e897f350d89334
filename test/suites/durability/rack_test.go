//go:build integration && real

package durability

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

var pairs = flag.Int("pairs", 3, "how often a lost rack or a full node is measured, each time beside what it is compared with")

// evidence is what ha-sidecar knows of the machines that lose power.
type evidence struct {
	name string
	// readsOff has proven power devices. Otherwise there is only the detach fence.
	readsOff bool
	values   []string
	// actsAt is the age of the Lease at which ha-sidecar acts, and so the script.
	actsAt time.Duration
}

// This measures `ha-sidecar cluster` on virtual nodes, with all default timers and rates. No time makes it fail.
func TestTimeUntilAllPodsWrite(t *testing.T) {
	if *pairs < 1 {
		t.Fatal("give at least one pair")
	}
	for _, e := range []evidence{
		{name: "off", readsOff: true, actsAt: 12 * time.Second},
		{name: "silent", values: []string{"failover.nodeFailure=lease", "failover.maxSilentNodes=49%"}, actsAt: 22 * time.Second},
	} {
		t.Run("rack-"+e.name, func(t *testing.T) {
			startSite(t, e, 9, 9).compare(powerCut{name: "three nodes", nodes: 3, writers: 9}, powerCut{name: "one node", nodes: 1, writers: 3})
		})
		t.Run("full-"+e.name, func(t *testing.T) {
			startSite(t, e, 3, 50).compare(
				powerCut{name: "ha-sidecar", nodes: 1, writers: 50, others: 60},
				powerCut{name: "the script", nodes: 1, writers: 50, others: 60, byScript: true})
		})
	}
}

// powerCut is one measurement. The first nodes lose power, with the writers and the other pods spread over them.
type powerCut struct {
	name                   string
	nodes, writers, others int
	byScript               bool
}

// site is a cluster with a claim for each writer.
type site struct {
	*rig.Rig
	evidence
	t *testing.T
	// warm is when the leader no longer holds off.
	warm time.Time
}

func claim(i int) string { return fmt.Sprintf("writer-%d", i) }

func startSite(t *testing.T, e evidence, nodes, claims int) *site {
	t.Parallel()
	ctx := rig.Context(t, faultBound)
	s := &site{t: t, evidence: e, Rig: rig.StartTest(ctx, t, rig.Config{
		ClusterMode: true, Lax: true, Redfish: e.readsOff, Dir: rig.TempDir(t), Nodes: nodes, Health: "none", FeatureGates: "CSIVolumeHealth=false",
		Values: append([]string{"failover.mode=enforce"}, e.values...), SidecarArgs: []string{freeMoves},
	})}
	rig.Must(t, s.StartUpstream(ctx, "csi-provisioner"))
	_, err := s.NewClass(ctx, rig.Class, func(class *storagev1.StorageClass) {
		if !e.readsOff {
			rig.DeclareDetach(class)
		}
	})
	rig.Must(t, err)
	for i := range claims {
		_, err := s.NewClaim(ctx, claim(i), rig.Class, nil)
		rig.Must(t, err)
	}
	if e.readsOff {
		device, err := s.DeviceOfAll(ctx)
		rig.Must(t, err)
		rig.Must(t, s.WritePowerFile(device))
	}
	s.startLeader(ctx)
	if e.readsOff {
		rig.Must(t, s.Prove(ctx, s.Nodes[nodes-1].Name))
	}
	return s
}

func (s *site) startLeader(ctx context.Context) {
	rig.Must(s.t, s.StartSidecars(ctx, 1))
	s.warm = time.Now().Add(warmUp)
}

func (s *site) compare(subject, baseline powerCut) {
	var subjects, baselines []time.Duration
	for range *pairs {
		subjects, baselines = append(subjects, s.measure(subject)), append(baselines, s.measure(baseline))
	}
	a, b := median(subjects).Seconds(), median(baselines).Seconds()
	s.t.Logf("%s, medians of %d: %s %.1f s, %s %.1f s: %.2f times", s.name, *pairs, subject.name, a, baseline.name, b, a/b)
}

// measure returns the time from the power cut until each volume has been written on another node.
func (s *site) measure(cut powerCut) time.Duration {
	t, ctx, nodes := s.t, rig.Context(s.t, 2*faultBound), s.Nodes[:cut.nodes]
	// The Leases get the ages that random ones have on average: 5 s for one node; 7.5, 5 and 2.5 s for three.
	gap := rig.LeasePeriod / time.Duration(len(nodes)+1)
	s.rebootInTurn(ctx, nodes, gap)
	old := s.fill(ctx, cut)
	if cut.byScript {
		rig.Must(t, s.StopSidecars())
		defer s.startLeader(ctx)
	}
	rig.Pause(ctx, time.Until(s.warm))
	rig.Must(t, s.AwaitHeartbeat(ctx, nodes[len(nodes)-1].Name))
	rig.Pause(ctx, gap)
	ages := s.leaseAges(ctx, nodes)

	began := time.Now()
	together(t, nodes, func(_ int, n *rig.Node) error { return n.SwitchOff(ctx) })
	if cut.byScript {
		rig.Pause(ctx, time.Until(began.Add(s.actsAt-gap)))
		s.runScript(ctx, nodes[0].Name)
	}
	var times []time.Duration
	for i, pod := range old {
		times = append(times, s.awaitWrite(ctx, claim(i), began, string(pod.UID)).Sub(began))
	}
	t.Logf("%s, %s, at Lease ages %.1f s: the first pod writes after %.1f s, the last after %.1f s; load %s",
		s.name, cut.name, ages, slices.Min(times).Seconds(), slices.Max(times).Seconds(), loadAverage(t))
	for i, pod := range old {
		_, err := s.CheckVolume(claim(i), string(pod.UID))
		rig.Must(t, err)
	}
	s.restore(ctx, cut)
	return slices.Max(times)
}

func together[T any](t *testing.T, all []T, do func(int, T) error) {
	t.Helper()
	var group errgroup.Group
	for i, one := range all {
		group.Go(func() error { return do(i, one) })
	}
	rig.Must(t, group.Wait())
}

// rebootInTurn shifts the Leases of empty nodes against each other.
func (s *site) rebootInTurn(ctx context.Context, nodes []*rig.Node, gap time.Duration) {
	together(s.t, nodes, func(i int, n *rig.Node) error {
		rig.Pause(ctx, time.Duration(i)*gap)
		boot := s.Node(n.Name).Status.NodeInfo.BootID
		if err := n.SwitchOff(ctx); err != nil {
			return err
		}
		if err := n.SwitchOn(ctx); err != nil {
			return err
		}
		err := s.Await(ctx, n.Name+" has booted", func() bool { return s.Node(n.Name).Status.NodeInfo.BootID != boot })
		if err != nil || !s.readsOff {
			return err
		}
		return s.AwaitReadOn(ctx, n.Name)
	})
}

func (s *site) leaseAges(ctx context.Context, nodes []*rig.Node) (seconds []float64) {
	for _, n := range nodes {
		renewed, err := nodestate.ReadRenewTime(ctx, s.Client, n.Name)
		rig.Must(s.t, err)
		seconds = append(seconds, time.Since(renewed).Seconds())
	}
	return seconds
}

// fill starts the pods on the nodes that will fail, and returns the writers.
func (s *site) fill(ctx context.Context, cut powerCut) (writers []*v1.Pod) {
	t, began := s.t, time.Now()
	cordon := func(on bool) {
		together(t, s.Nodes[cut.nodes:], func(_ int, n *rig.Node) error { return s.Cordon(ctx, n.Name, on) })
	}
	cordon(true)
	defer cordon(false)
	for i := range cut.writers {
		template, err := rig.WriterPod(claim(i), s.Nodes[i%cut.nodes].Name)
		rig.Must(t, err)
		template.Spec.Containers[0].Args = []string{"--interval=500ms"}
		rig.Must(t, s.CreateStatefulSet(ctx, claim(i), template))
	}
	labels := map[string]string{"app": "other"}
	_, err := s.Client.AppsV1().ReplicaSets(rig.Namespace).Create(ctx, &appsv1.ReplicaSet{
		ObjectMeta: metav1.ObjectMeta{Name: "other"},
		Spec: appsv1.ReplicaSetSpec{
			Replicas: new(int32(cut.others)), Selector: &metav1.LabelSelector{MatchLabels: labels},
			Template: v1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: v1.PodSpec{
				AutomountServiceAccountToken: new(false), Containers: []v1.Container{{Name: "other", Image: "none", Command: []string{"sleep", "inf"}}},
			}},
		},
	}, metav1.CreateOptions{})
	rig.Must(t, err)
	for i := range cut.writers {
		pod, err := s.AwaitRunning(ctx, claim(i)+"-0", "")
		rig.Must(t, err)
		s.awaitWrite(ctx, claim(i), began, "")
		writers = append(writers, pod)
	}
	s.MustAwait(ctx, t, "all pods run", func() bool { return len(s.pods(ctx, "status.phase=Running")) == cut.writers+cut.others })
	return writers
}

func (s *site) pods(ctx context.Context, selector string) []v1.Pod {
	list, err := s.Client.CoreV1().Pods(rig.Namespace).List(ctx, metav1.ListOptions{FieldSelector: selector})
	rig.Must(s.t, err)
	return list.Items
}

// awaitWrite returns the time of the first write after since by any pod but the one with oldUID.
func (s *site) awaitWrite(ctx context.Context, claim string, since time.Time, oldUID string) (at time.Time) {
	s.MustAwait(ctx, s.t, claim+" is written", func() bool {
		lines, _ := s.Lines(claim) // the file may be missing yet, and CheckVolume reports any damage
		return slices.ContainsFunc(lines, func(line rig.Line) bool {
			at = time.Unix(0, line.Nanos)
			return at.After(since) && !strings.HasPrefix(line.Writer, oldUID+"@")
		})
	})
	return at
}

// runScript taints the node and deletes all its pods at once, without any check.
func (s *site) runScript(ctx context.Context, node string) {
	pods := s.pods(ctx, "spec.nodeName="+node)
	s.kubectl(ctx, "taint", "node", node, v1.TaintNodeOutOfService+"=nodeshutdown:NoExecute")
	together(s.t, pods, func(_ int, pod v1.Pod) error {
		err := s.Client.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, *metav1.NewDeleteOptions(0))
		if apierrors.IsNotFound(err) {
			return nil // Kubernetes was quicker
		}
		return err
	})
}

// restore removes the pods, and brings the nodes back.
func (s *site) restore(ctx context.Context, cut powerCut) {
	apps := s.Client.AppsV1()
	rig.Must(s.t, apps.StatefulSets(rig.Namespace).DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{}))
	rig.Must(s.t, apps.ReplicaSets(rig.Namespace).DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{}))
	if cut.byScript {
		s.kubectl(ctx, "taint", "node", s.Nodes[0].Name, v1.TaintNodeOutOfService+"-")
	}
	together(s.t, s.Nodes[:cut.nodes], func(_ int, n *rig.Node) error {
		if err := n.SwitchOn(ctx); err != nil {
			return err
		}
		return s.AwaitBack(ctx, n.Name)
	})
	for i := range cut.writers {
		pv := s.VolumeOf(claim(i)).Name
		s.MustAwait(ctx, s.t, pv+" is detached", func() bool {
			return !slices.ContainsFunc(s.Nodes, func(n *rig.Node) bool { return s.Attachment(pv, n.Name) != nil })
		})
	}
	s.MustAwait(ctx, s.t, "all pods are gone", func() bool { return len(s.pods(ctx, "")) == 0 })
}

func (s *site) kubectl(ctx context.Context, args ...string) {
	if out, err := s.Cluster.Command(ctx, append([]string{"kubectl"}, args...)...).CombinedOutput(); err != nil {
		s.t.Fatalf("kubectl %v: %v: %s", args, err, out)
	}
}
