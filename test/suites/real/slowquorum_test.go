//go:build integration && real

package real

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/manual"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

const (
	slowQuorumPort = 7000
	majority       = quorumMembers/2 + 1

	// slowStartScript runs before memberScript. A member that finds data needs two minutes to read it.
	slowStartScript = `trap exit TERM
if [ -e /data/log ]; then sleep 120 & wait; fi
touch /data/log && sync -f /data
`
)

// Nothing keeps the members apart, so the drain of one node puts two of them on another.
func TestFenceTestAndPowerTestSpareASlowQuorum(t *testing.T) {
	t.Parallel()
	for name, hasBudget := range map[string]bool{"with a budget": true, "without a budget": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			q := startSlowQuorum(t, hasBudget)
			q.run("the test of detach restarts no pod", slowQuorum.testDetach)
			q.run("power test proves all machines while the quorum serves", slowQuorum.testPower)
		})
	}
}

// slowQuorum is a set of three members on three machines, whose fences are both untested.
type slowQuorum struct {
	orderedSet
	user *manual.Paster
}

func startSlowQuorum(t *testing.T, hasBudget bool) slowQuorum {
	t.Helper()
	c := newCluster(t, rig.StartTest(rig.Context(t, 2*timeout), t, rig.Config{
		Real: true, ClusterMode: true, Lax: true, Untested: true, DriverName: listedDriver, Dir: rig.TempDir(t), Nodes: 3, Replicas: 2,
		FeatureGates: "CSIVolumeHealth=false",
		Values:       []string{"failover.mode=enforce", "leaderElection.leaseDuration=60s", "leaderElection.renewDeadline=50s"},
	}))
	t.Cleanup(func() { rig.Check(t, rig.CheckExclusive(c.ledger())) })
	c.must(c.InstallCluster(c.ctx, c.IPMIDevices()))
	_, err := c.NewClass(c.ctx, twinClass, func(class *storagev1.StorageClass) {
		class.Parameters = map[string]string{state.StorageParameter: state.StorageBlock, "csi.storage.k8s.io/fstype": "ext4"}
	})
	c.must(err)

	template := c.peerTemplate(twin{name: "slow", node: home}, slowQuorumPort)
	template.Spec.Affinity = nil
	member := &template.Spec.Containers[0]
	member.Command = []string{"sh", "-c", slowStartScript + memberScript}
	member.ReadinessProbe.Exec.Command = []string{"sh", "-c", "wget -q -O /dev/null http://127.0.0.1:$((FIRST_PORT + ORDINAL))/alive"}
	c.createOrderedSet(template, quorumMembers)

	if hasBudget {
		_, err := c.Client.PolicyV1().PodDisruptionBudgets(rig.Namespace).Create(c.ctx, &policyv1.PodDisruptionBudget{
			ObjectMeta: metav1.ObjectMeta{Name: template.Name},
			Spec:       policyv1.PodDisruptionBudgetSpec{MaxUnavailable: new(intstr.FromInt32(1)), Selector: &metav1.LabelSelector{MatchLabels: template.Labels}},
		}, metav1.CreateOptions{})
		c.must(err)
	}

	q := slowQuorum{orderedSet: orderedSet{c, template.Name}}
	q.user, err = manual.NewPaster(c.Rig, t.TempDir(), t.Logf)
	c.must(err)
	c.await("all members are ready", q.isWhole)
	return q
}

func (q slowQuorum) run(name string, scenario func(slowQuorum)) {
	q.t.Run(name, func(t *testing.T) {
		q.cluster = cluster{q.Rig, t, rig.Context(t, 6*timeout)}
		scenario(q)
	})
}

func (q slowQuorum) testDetach() {
	before := q.containers()
	stopClient := q.startClient()

	q.user.Run(q.ctx, "kubectl ha-sidecar fence test "+twinClass).Want(q.t, 0, "No pod restarts", "PASSED: the detach fence")

	if fewest := stopClient(); fewest != quorumMembers {
		q.t.Errorf("at times only %d members have answered", fewest)
	}
	if gone := before.Difference(q.containers()); len(gone) > 0 {
		q.t.Errorf("these containers have stopped: %q", sets.List(gone))
	}
	for _, change := range q.Observer.Changes() {
		if node, ok := change.New.(*v1.Node); ok && node.Spec.Unschedulable {
			q.t.Fatalf("%s was cordoned", node.Name)
		}
	}
}

func (q slowQuorum) testPower() {
	boots := map[string]string{}
	for _, m := range q.Machines {
		boots[m.Name] = m.BootID()
	}
	began := time.Now()
	stopClient := q.startClient()

	q.user.Run(q.ctx, "kubectl ha-sidecar power test").Want(q.t, 0)

	q.logHistory(began)
	if fewest := stopClient(); fewest < majority {
		q.t.Errorf("the quorum has stopped serving: at times only %d members have answered", fewest)
	}
	if answering := q.countAnswers(); answering != quorumMembers {
		q.t.Errorf("the command has ended while only %d members answer", answering)
	}
	if !q.hasLeftSharedNode(began) {
		q.t.Error("no drain has met two members on one node")
	}
	for _, m := range q.Machines {
		if m.BootID() == boots[m.Name] || q.Node(m.Name).Spec.Unschedulable {
			q.t.Errorf("%s has not rebooted, or is still cordoned", m.Name)
		}
	}

	s, err := q.AwaitStatus(q.ctx, "a survey", func(s status.Status) bool { return len(s.Instances) == 1 && !s.Instances[0].SurveyedAt.IsZero() })
	q.must(err)
	if unproven := s.Instances[0].NeedRebootTest; len(unproven) > 0 || slices.Contains(rig.Findings(s), status.PowerUnproven) {
		q.t.Errorf("not all machines are proven: %q, %q", unproven, rig.Findings(s))
	}
}

// containers identifies each running container of each pod that is not being deleted.
func (c cluster) containers() sets.Set[string] {
	c.t.Helper()
	pods, err := c.Client.CoreV1().Pods(metav1.NamespaceAll).List(c.ctx, metav1.ListOptions{})
	c.must(err)

	running := sets.New[string]()
	for _, pod := range pods.Items {
		for _, container := range pod.Status.ContainerStatuses {
			if pod.DeletionTimestamp == nil && container.State.Running != nil {
				running.Insert(fmt.Sprint(pod.Name, "/", container.Name, " ", container.ContainerID))
			}
		}
	}
	return running
}

// startClient asks all members twice a second. stop returns the fewest that have answered in one round.
func (q slowQuorum) startClient() (stop func() (fewest int)) {
	asking, cancel := context.WithCancel(q.ctx)
	var group sync.WaitGroup
	fewest, rounds := quorumMembers, 0
	group.Go(func() {
		wait.UntilWithContext(asking, func(context.Context) {
			fewest = min(fewest, q.countAnswers())
			rounds++
		}, time.Second/2)
	})

	return func() int {
		cancel()
		group.Wait()
		q.t.Logf("in each of %d rounds, at least %d members have answered", rounds, fewest)
		return fewest
	}
}

// countAnswers asks the members themselves, because a pod's readiness lags.
func (q slowQuorum) countAnswers() int {
	client := http.Client{Timeout: 20 * time.Second, Transport: &http.Transport{DialContext: q.DialOnBridge, DisableKeepAlives: true}}
	var answers atomic.Int32
	var group sync.WaitGroup
	for ordinal := range quorumMembers {
		pod := q.pod(ordinal)
		if pod == nil || pod.Status.HostIP == "" {
			continue
		}

		group.Go(func() {
			address := net.JoinHostPort(pod.Status.HostIP, strconv.Itoa(slowQuorumPort+ordinal))
			request, _ := http.NewRequestWithContext(q.ctx, http.MethodGet, "http://"+address+"/alive", nil) // the URL is valid
			if response, err := client.Do(request); err == nil && response.Body.Close() == nil && response.StatusCode == http.StatusOK {
				answers.Add(1)
			}
		})
	}
	group.Wait()
	return int(answers.Load())
}

// hasLeftSharedNode reports whether two members have left one node since a time.
func (q slowQuorum) hasLeftSharedNode(since time.Time) bool {
	left := map[string][]types.UID{}
	for _, change := range q.changesSince(since) {
		if pod := podOf(change); change.New == nil {
			left[pod.Spec.NodeName] = append(left[pod.Spec.NodeName], pod.UID)
		}
	}
	return slices.ContainsFunc(q.Machines, func(m *rig.Machine) bool { return len(left[m.Name]) > 1 })
}
