//go:build integration

package resize

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"

	"github.com/ha-sidecar/ha-sidecar/test/kit/process"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
)

var (
	sequenceCount = flag.Uint64("sequences", 30, "how many random sequences TestSameActionsAsCSISnapshotter plays")
	firstSeed     = flag.Uint64("first", 1, "the seed of the first sequence")
)

// The differences that these actions can show, as the manual's table has them.
const (
	anotherContent = "Another content refers to a deleted content's snapshot, or to a member of its group"
	retainedOrphan = "A deleted content has policy Retain, and its VolumeSnapshot has gone without releasing it"
)

// side is a sidecar with a driver of its own. Its one claim has its name.
type side struct {
	name, driver, volume string
	control              *simctl.Client
}

type objectState struct{ Exists, Deleted, Ready, Failed, Retain, Protected bool }

// outcome is what a user sees of the storage, and of the original and the import.
type outcome struct {
	Stored           bool
	Owners, Contents [2]objectState
}

// retainsOrphan reports whether a content is in the situation retainedOrphan.
func (o outcome) retainsOrphan(i int) bool {
	return o.Contents[i].Deleted && o.Contents[i].Retain && !o.Owners[i].Exists
}

// outcomes are those of one sequence.
type outcomes struct{ ours, theirs outcome }

// listedDifference returns the row of the manual that explains all of the difference, or "".
func (o outcomes) listedDifference() string {
	for i, content := range o.ours.Contents {
		want := o.theirs
		want.Contents[i] = objectState{}
		if o.theirs.retainsOrphan(i) && o.ours == want {
			return retainedOrphan
		}
		// The other content may go with the deleted one, or miss the snapshot.
		waits := content.Deleted && !content.Retain && o.ours.Contents[1-i].Exists
		if waits && !o.theirs.Contents[i].Exists && !o.theirs.Stored {
			return anotherContent
		}
	}
	return ""
}

type sequence struct {
	name         string
	actions      []action
	ours, theirs *user
	// difference is the first listed one. From then on the objects differ, and only the storage is compared.
	difference string
}

func (s *sequence) check(o outcomes) error {
	switch {
	case o.theirs.Stored && !o.ours.Stored:
		return errors.New("ha-sidecar lacks a snapshot that csi-snapshotter keeps")
	case s.difference == "" && o.ours != o.theirs && o.listedDifference() == "":
		return errors.New("the manual does not list this difference")
	case !s.ours.foreign && slices.ContainsFunc([]int{0, 1}, o.ours.retainsOrphan):
		return errors.New("a content with Retain stays without its VolumeSnapshot")
	}
	return nil
}

// comparison runs both sidecars and all sequences on one control plane.
type comparison struct {
	*world
	sides     [2]side
	sequences []*sequence
	// marker's objects pass through all queues, behind those of the sequences.
	marker *sequence
	// controller is snapshot-controller, or nil while that is stopped.
	controller *process.Process
}

func TestSameActionsAsCSISnapshotter(t *testing.T) {
	c := startComparison(t)
	all := maps.Clone(scripted)
	for seed := *firstSeed; seed < *firstSeed+*sequenceCount; seed++ {
		all[fmt.Sprint("seed-", seed)] = drawActions(seed)
	}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		c.sequences = append(c.sequences, c.begin(name, all[name]...))
	}
	for _, s := range c.sequences {
		s.awaitBegun()
	}
	last := c.compare(0)
	for step := 1; step < steps; step++ {
		switch step {
		case stopBefore:
			c.must(c.controller.Stop(testTimeout))
			c.controller = nil
		case startBefore:
			c.startController()
			c.compare(step - 1)
		}
		for _, s := range c.sequences {
			if step < len(s.actions) {
				s.do(s.actions[step])
			}
		}
		last = c.compare(step)
	}

	differences, deleted := map[string]int{}, 0
	for i, s := range c.sequences {
		differences[s.difference]++
		if !last[i].ours.Stored {
			deleted++
		}
	}
	t.Logf("%d sequences: %d without a difference, %d in which ha-sidecar deleted the snapshot", len(all), differences[""], deleted)
	manual, err := os.ReadFile("../../../docs/sidecar/resize-and-snapshots.md")
	c.must(err)
	for _, row := range []string{anotherContent, retainedOrphan} {
		t.Logf("%d: %s", differences[row], row)
		if differences[row] == 0 || !strings.Contains(string(manual), "| "+row+" |") {
			t.Errorf("want a sequence and a row of the manual for %q", row)
		}
	}
}

func startComparison(t *testing.T) *comparison {
	w := startWorld(t, rig.Config{TwoDrivers: true, Values: []string{"leaderElection.leaseDuration=60s", "leaderElection.renewDeadline=50s", "leaderElection.retryPeriod=10s"}})
	ours, err := w.NewVolume(w.ctx, "ours")
	w.must(err)
	theirs, err := w.NewSecondVolume(w.ctx, "theirs")
	w.must(err)
	c := &comparison{world: w, sides: [2]side{
		{"ours", rig.Driver, ours.Spec.CSI.VolumeHandle, w.Driver}, {"theirs", rig.SecondDriver, theirs.Spec.CSI.VolumeHandle, w.Second},
	}}
	for _, s := range c.sides {
		label := fmt.Appendf(nil, `{"metadata":{"labels":{"group":%q}}}`, s.name)
		_, err := w.Client.CoreV1().PersistentVolumeClaims(rig.Namespace).Patch(w.ctx, s.name, types.MergePatchType, label, metav1.PatchOptions{})
		w.must(err)
	}
	c.startController()
	w.must(w.StartSidecars(w.ctx, 1, inOrder...))
	// If its cache lags, it overlooks a change until the next resync.
	_, err = w.StartPeer(w.ctx, "csi-snapshotter", slices.Concat(inOrder, []string{"--csi-address=" + w.SecondSocket(), "--leader-election=false", "--resync-period=5s"})...)
	w.must(err)
	c.marker = c.begin("marker", take)
	c.marker.awaitBegun()
	return c
}

// inOrder are the flags with which a program finishes the sequences' objects before the marker's.
var inOrder = []string{"--worker-threads=1", "--retry-interval-start=50ms", "--retry-interval-max=1s"}

func (c *comparison) startController() {
	var err error
	c.controller, err = c.StartSnapshotController(c.ctx, slices.Concat(inOrder, []string{"--resync-period=20s"})...)
	c.must(err)
}

func (c *comparison) begin(name string, actions ...action) *sequence {
	c.ctx = rig.Context(c.t, testTimeout)
	s := &sequence{name: name, actions: actions, ours: c.newUser(c.sides[0], name), theirs: c.newUser(c.sides[1], name)}
	s.ours.begin(actions[0])
	s.theirs.begin(actions[0])
	return s
}

func (s *sequence) awaitBegun() {
	s.await("has a status", func(u *user) bool {
		original := u.bindings[0]
		content := stateOf(u.get(u.Contents(original.kind), original.content))
		if s.actions[0] == takeWithTypo {
			return content.Failed
		}
		return content.Ready
	})
}

func (s *sequence) do(a action) {
	s.ours.do(a)
	s.theirs.do(a)
}

func (s *sequence) await(what string, condition func(*user) bool) {
	for _, u := range []*user{s.ours, s.theirs} {
		u.await(u.name+" "+what, func() bool { return condition(u) })
	}
}

// compare waits until nothing changes any more, and all sequences pass their checks.
func (c *comparison) compare(step int) (last []outcomes) {
	// The marker outlasts the wait, so that the failure names the sequences.
	c.ctx = rig.Context(c.t, testTimeout+time.Minute)
	c.must(c.AwaitNoError(rig.Context(c.t, testTimeout/2), "both sides agree", func() error {
		before := c.observe()
		c.passMarker()
		last = c.observe()
		var errs []error
		for i, s := range c.sequences {
			err := s.check(last[i])
			if last[i] != before[i] {
				err = errors.New("it still changes")
			}
			if err != nil {
				errs = append(errs, fmt.Errorf("%s, after %q: %w\nours   %+v\ntheirs %+v", s.name, s.actions[:min(step+1, len(s.actions))], err, last[i].ours, last[i].theirs))
			}
		}
		return errors.Join(errs...)
	}))
	c.t.Logf("compared after step %d", step)
	for i, s := range c.sequences {
		if s.difference == "" {
			s.difference = last[i].listedDifference()
		}
	}
	return last
}

// passMarker imports a snapshot on both sides, and removes the import.
func (c *comparison) passMarker() {
	owners, contents := c.Snapshots(rig.SingleSnapshot), c.Contents(rig.SingleSnapshot)
	awaitImport := func(what string, client dynamic.ResourceInterface, condition func(objectState) bool) {
		c.marker.await(what, func(u *user) bool { return condition(stateOf(u.get(client, u.bindings[1].content))) })
	}
	ready, gone := func(o objectState) bool { return o.Ready }, func(o objectState) bool { return !o.Exists }
	c.marker.do(importBound)
	c.marker.do(setRetain)
	awaitImport("has a ready content", contents, ready)
	if c.controller != nil {
		awaitImport("has a ready VolumeSnapshot", owners, ready)
	}
	c.marker.do(deleteOwner)
	awaitImport("has no VolumeSnapshot", owners, gone)
	c.marker.do(deleteContent)
	c.marker.do(unprotectContent)
	awaitImport("has no content", contents, gone)
}

func (c *comparison) observe() (all []outcomes) {
	owners, contents, stored := c.states(c.Snapshots), c.states(c.Contents), map[string]bool{}
	for _, s := range c.sides {
		snapshots, err := s.control.Snapshots(c.ctx)
		c.must(err)
		for _, snapshot := range snapshots {
			stored[snapshot.ID] = true
		}
	}
	of := func(u *user) outcome {
		o := outcome{Stored: stored[u.handle]}
		for i, b := range u.bindings {
			// The rest of an owner's state is snapshot-controller's, and depends on its timing.
			o.Owners[i] = objectState{Exists: owners[b.owner].Exists, Deleted: owners[b.owner].Deleted, Protected: owners[b.owner].Protected}
			o.Contents[i] = contents[b.content]
		}
		return o
	}
	for _, s := range c.sequences {
		all = append(all, outcomes{of(s.ours), of(s.theirs)})
	}
	return all
}

// states returns the objects of both kinds by name.
func (c *comparison) states(client func(rig.SnapshotKind) dynamic.ResourceInterface) map[string]objectState {
	states := map[string]objectState{}
	for _, kind := range []rig.SnapshotKind{rig.SingleSnapshot, rig.GroupSnapshot} {
		list, err := client(kind).List(c.ctx, metav1.ListOptions{})
		c.must(err)
		for _, o := range list.Items {
			states[o.GetName()] = stateOf(&o)
		}
	}
	return states
}

func stateOf(o *unstructured.Unstructured) objectState {
	if o == nil {
		return objectState{}
	}
	policy, _, _ := unstructured.NestedString(o.Object, "spec", "deletionPolicy")
	_, failed, _ := unstructured.NestedString(o.Object, "status", "error", "message")
	return objectState{
		Exists: true, Deleted: o.GetDeletionTimestamp() != nil, Ready: rig.ReadyToUse(o), Failed: failed, Retain: policy == "Retain", Protected: len(o.GetFinalizers()) > 0,
	}
}
