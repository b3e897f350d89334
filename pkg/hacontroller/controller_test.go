package hacontroller

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/record"
	"k8s.io/component-base/metrics"
	"k8s.io/component-base/metrics/testutil"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// These signatures must not change. HAController must be exported for go doc to show Run (E8).
var (
	_ func(string, kubernetes.Interface, <-chan string, ...Option) *HAController = NewHAController
	_ func(*HAController, context.Context) error                                 = (*HAController).Run
	_ func(hac *HAController)                                                    = Option(nil)
	_ func(string) Option                                                        = WithAttacherName
	_ func(record.EventRecorder) Option                                          = WithEventRecorder
	_ func(LeaderElector) Option                                                 = WithLeaderElector
	_ func(metav1.ListOptions) Option                                            = WithPodSelector
	_ func(time.Duration) Option                                                 = WithReconcileInterval
	_ interface{ IsLeader() bool }                                               = LeaderElector(nil)
)

const (
	_ = uint(len(PodDeleteEventReason) - len("ForceDeleted"))
	_ = uint(len(VADeleteEventReason) - len("ForceDetached"))
)

// minimalObjects have no UIDs, node, owner or PersistentVolume.
func minimalObjects() []runtime.Object {
	pv := "fake-pv"
	return []runtime.Object{
		&v1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: "fake-pod", Namespace: "fake"},
			Spec: v1.PodSpec{Volumes: []v1.Volume{{
				Name: "data",
				VolumeSource: v1.VolumeSource{
					PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "fake-pvc"},
				},
			}}},
		},
		&v1.PersistentVolumeClaim{
			ObjectMeta: metav1.ObjectMeta{Name: "fake-pvc", Namespace: "fake"},
			Spec:       v1.PersistentVolumeClaimSpec{VolumeName: pv},
		},
		&storagev1.VolumeAttachment{
			ObjectMeta: metav1.ObjectMeta{Name: "fake-va"},
			Spec: storagev1.VolumeAttachmentSpec{
				Attacher: "fake.attacher",
				Source:   storagev1.VolumeAttachmentSource{PersistentVolumeName: &pv},
			},
		},
	}
}

// runMinimal sends the failing name to a controller that runs for a second, and reports which objects
// are left.
func runMinimal(t *testing.T, opts ...Option) (podLeft, vaLeft bool) {
	t.Helper()
	client := fake.NewClientset(minimalObjects()...) // fakeapi would add UIDs
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	updates := make(chan string)
	go func() {
		select {
		case updates <- "fake-pv":
		case <-ctx.Done():
		}
	}()
	err := NewHAController("test", client, updates, opts...).Run(ctx)
	if err == nil || err.Error() != "context deadline exceeded" {
		t.Fatalf("Run returned %v, want context deadline exceeded", err)
	}
	_, err = client.CoreV1().Pods("fake").Get(t.Context(), "fake-pod", metav1.GetOptions{})
	podLeft = !apierrors.IsNotFound(err)
	_, err = client.StorageV1().VolumeAttachments().Get(t.Context(), "fake-va", metav1.GetOptions{})
	return podLeft, !apierrors.IsNotFound(err)
}

func TestStandaloneWithMinimalObjects(t *testing.T) {
	for name, tc := range map[string]struct {
		opts []Option
		left bool
	}{
		"Basic":                 {left: false},
		"WithAttacherName":      {opts: []Option{WithAttacherName("fake.attacher")}, left: false},
		"WithWrongAttacherName": {opts: []Option{WithAttacherName("other.attacher")}, left: true},
		"NoChangeIfNotLeader":   {opts: []Option{WithLeaderElector(&elector{})}, left: true},
		"ShortInterval":         {opts: []Option{WithReconcileInterval(10 * time.Millisecond)}, left: false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pod, va := runMinimal(t, tc.opts...)
			if pod != tc.left || va != tc.left {
				t.Errorf("pod left: %v, VolumeAttachment left: %v, want %v", pod, va, tc.left)
			}
		})
	}
}

func TestRunNamesTheCause(t *testing.T) {
	closed := make(chan string)
	close(closed)
	client := fakeapi.New()
	for name, tc := range map[string]struct {
		hac  *HAController
		want string
	}{
		"closed channel": {NewHAController("t", client, closed), "channel of failing PersistentVolumes was closed"},
		"nil channel":    {NewHAController("t", client, nil), "channel of failing PersistentVolumes is required"},
		"nil client":     {NewHAController("t", nil, closed), "client is required"},
		"interval":       {NewHAController("t", client, closed, WithReconcileInterval(0)), "must be positive"},
		"label selector": {NewHAController("t", client, closed, WithPodSelector(metav1.ListOptions{LabelSelector: "a in"})), "label selector"},
		"field selector": {NewHAController("t", client, closed, WithPodSelector(metav1.ListOptions{FieldSelector: "spec.nosuch=1"})), "no selectable field"},
		"fencer alone":   {NewHAController("t", client, closed, WithFencer(&fakeFencer{})), "of no use without Targets"},
		"fence for all":  {NewHAController("t", client, closed, WithTargets(&fakeTargets{}), WithFencer(&fakeFencer{}), allDrivers), "belongs to one driver"},
		"machine fence":  {NewHAController("t", client, closed, WithFence(volume.ScopeMachine, &fakeFencer{})), "not that of a storage fence"},
		"nil fencer":     {NewHAController("t", client, closed, WithFence(volume.ScopeDriver, nil)), "needs a Fencer"},
		"nameless hold":  {NewHAController("t", client, closed, WithTargets(&fakeTargets{})), "attacher's name"},
		"nil factory":    {NewHAController("t", client, closed, WithInformerFactory(nil)), "factory is nil"},
		"webhooks alone": {NewHAController("t", client, closed, WithOverrideWebhooks()), "needs WithOverridePDB"},
		"no workers":     {NewHAController("t", client, closed, WithWorkers(0)), "at least one"},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			err := tc.hac.Run(ctx)
			if err == nil || !strings.Contains(err.Error(), tc.want) {
				t.Errorf("Run returned %v, want an error containing %q", err, tc.want)
			}
		})
	}
}

func TestRefusedClosureIsCountedAndBlocksNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		registry := metrics.NewKubeRegistry()
		bad := aPod("q", "b")
		bad.OwnerReferences = nil
		s := newFixture(t, aNode(false), []string{"a", "b"}, aPod("p", "a"), bad)
		s.targets.byPV["a"] = targetsOf([]string{"a"}, "uid-p").byPV["a"]
		s.targets.byPV["b"] = targetsOf([]string{"b"}, "uid-q").byPV["b"]
		s.start(WithFencer(s.fencer), WithRegistry(registry))
		s.signal("b")
		s.signal("a")
		s.exists("p", false)
		s.exists("va-a-n1", false)
		advance(time.Hour)
		s.exists("q", true)
		s.exists("va-b-n1", true)
		s.stop()
		want := strings.NewReader(`# HELP ha_sidecar_failover_refusals_total [ALPHA] Pods, attachments and nodes that a failover did not touch or that hold it up, by reason.
# TYPE ha_sidecar_failover_refusals_total counter
ha_sidecar_failover_refusals_total{reason="OwnerlessPod"} 1
`)
		if err := testutil.GatherAndCompare(registry, want, "ha_sidecar_failover_refusals_total"); err != nil {
			t.Error(err)
		}
		families, err := registry.Gather()
		if err != nil {
			t.Fatal(err)
		}
		steps := map[string]uint64{}
		for _, f := range families {
			if f.GetName() != "ha_sidecar_failover_step_seconds" {
				continue
			}
			for _, m := range f.GetMetric() {
				steps[m.GetLabel()[0].GetValue()] = m.GetHistogram().GetSampleCount()
			}
		}
		for _, step := range []string{MilestoneHeld, MilestoneRecorded, MilestoneFenced, MilestonePodDeleted, MilestonePodsGone, MilestoneVADeleted, MilestoneDone} {
			if steps[step] != 1 {
				t.Errorf("step %s observed %d times, want 1", step, steps[step])
			}
		}
	})
}

// panickingTargets panics when left reaches zero.
type panickingTargets struct {
	*fakeTargets
	left atomic.Int32
}

func (p *panickingTargets) Targets(pv string) ([]volume.Target, bool) {
	if pv == "a" && p.left.Add(-1) == 0 {
		panic("a bug")
	}
	return p.fakeTargets.Targets(pv)
}

func TestPanicIsCaughtAndRetried(t *testing.T) {
	for _, at := range []int32{1, 2} { // in receive, and in reconcile
		synctest.Test(t, func(t *testing.T) {
			registry := metrics.NewKubeRegistry()
			s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
			targets := &panickingTargets{fakeTargets: s.targets}
			targets.left.Store(at)
			s.failover(WithTargets(targets), WithRegistry(registry))
			advance(time.Second)
			if at == 1 {
				s.signal("a") // only the signal that panicked is lost
			}
			advance(time.Minute)
			s.stop()
			s.exists("va-a-n1", false)
			want := strings.NewReader(`# HELP ha_sidecar_failover_panics_total [ALPHA] Panics caught while working on a node.
# TYPE ha_sidecar_failover_panics_total counter
ha_sidecar_failover_panics_total 1
`)
			if err := testutil.GatherAndCompare(registry, want, "ha_sidecar_failover_panics_total"); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestEveryKindOfRequestMayFailOnce(t *testing.T) {
	for _, request := range []struct{ verb, resource string }{
		{"get", "nodes"}, {"list", "pods"}, {"get", "volumeattachments"}, {"patch", "nodes"},
		{"patch", "volumeattachments"}, {"patch", "pods"}, {"delete", "pods"}, {"delete", "volumeattachments"},
	} {
		runCase(t, request.verb+" "+request.resource, func(t *testing.T) {
			s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
			s.start(WithFencer(s.fencer))
			var failed atomic.Bool
			s.client.PrependReactor(request.verb, request.resource, func(clienttesting.Action) (bool, runtime.Object, error) {
				if failed.CompareAndSwap(false, true) {
					return true, nil, apierrors.NewServiceUnavailable("rolling update")
				}
				return false, nil, nil
			})
			s.signal("a")
			advance(time.Minute)
			s.stop()
			s.exists("p", false)
			s.exists("va-a-n1", false)
			if !failed.Load() {
				t.Error("that request was never made")
			}
			s.wantWrites(1, "delete pods", "delete volumeattachments")
		})
	}
}

func TestTwoSignalsOfOneClosureAreOneOperation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a", "b"}, aPod("p", "a", "b"))
		s.failover()
		s.signal("b")
		s.signal("a")
		advance(time.Minute)
		s.stop()
		s.wantWrites(1, "delete pods")
		s.wantWrites(2, "delete volumeattachments", "patch volumeattachments")
	})
}
