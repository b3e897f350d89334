package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
)

// Step is one point of a timeline.
type Step struct {
	What string `json:"what"`
	// Seconds since the fault.
	Seconds float64 `json:"seconds"`
}

// Scene is one failover.
type Scene struct {
	Name  string    `json:"name"`
	From  string    `json:"from"`
	To    string    `json:"to"`
	Fault time.Time `json:"fault"`
	Steps []Step    `json:"steps"`
}

func (s *Scene) addStep(what string, at time.Time) {
	s.Steps = append(s.Steps, Step{what, at.Sub(s.Fault).Seconds()})
	slices.SortStableFunc(s.Steps, func(a, b Step) int { return cmp.Compare(a.Seconds, b.Seconds) })
}

// printStep adds a step to a scene that is printed already.
func (s *Scene) printStep(what string, at time.Time) {
	s.addStep(what, at)
	fmt.Printf("  %8.3f s  %s\n", at.Sub(s.Fault).Seconds(), what)
}

// addMilestones waits for each, because the observer records a change only after its cache shows it.
func (s *Scene) addMilestones(ctx context.Context, world *rig.Rig, milestones []milestone) error {
	for _, m := range milestones {
		var at time.Time
		if err := world.Await(ctx, fmt.Sprintf("the step %q is seen", m.what), func() (seen bool) {
			at, seen = world.Observer.First(s.Fault, m.match)
			return seen
		}); err != nil {
			return err
		}
		s.addStep(m.what, at)
	}
	return nil
}

func (s *Scene) print() {
	fmt.Printf("\n%s: %s -> %s\n", s.Name, s.From, s.To)
	for _, step := range s.Steps {
		fmt.Printf("  %8.3f s  %s\n", step.Seconds, step.What)
	}
}

// graceful: the storage fails, the node can stop the pod.
func graceful(ctx context.Context, c *workloads) (*Scene, error) {
	return c.fail(ctx, "Evicted: the node stops the pod", evictedSteps)
}

// fenced fails the storage on a node that cannot kill the container, so the old process keeps trying to
// write.
func fenced(ctx context.Context, c *workloads) (*Scene, error) {
	pod := c.world.Pod(rig.Namespace, database+"-0")
	node := c.node(pod.Spec.NodeName)
	fmt.Printf("\nFrom now on the agent of %s hangs in killing a container.\n", node.Name)
	if err := node.Agent.Inject(ctx, nodectl.HangKill); err != nil {
		return nil, err
	}
	scene, err := c.fail(ctx, "Fenced: the node is up, and its agent hangs in killing the container", fencedSteps)
	if err != nil {
		return scene, err
	}
	if err := c.proveFence(ctx, node, string(pod.UID)); err != nil {
		return scene, err
	}
	// The node comes back and cleans up.
	return scene, node.Agent.Release(ctx)
}

// poweredOff: the node and all that runs there end at once, and nothing is unmounted.
func poweredOff(ctx context.Context, c *workloads) (*Scene, error) {
	node := c.node(c.world.Pod(rig.Namespace, database+"-0").Spec.NodeName)
	scene, err := c.failOver(ctx, "Powered off: the node and its pods end without notice", offSteps, func(string) error {
		fmt.Printf("\n%s is powered off.\n", node.Name)
		return node.Agent.Inject(ctx, nodectl.PowerOff)
	})
	if err != nil {
		return scene, err
	}
	fmt.Printf("\n%s is started again.\n", node.Name)
	if err := node.StartAgent(ctx); err != nil {
		return scene, err
	}
	if err := c.released(ctx, node.Name); err != nil {
		return scene, err
	}
	return scene, c.world.AwaitInstalled(ctx)
}

// proveFence restores the path, so that only the fence keeps the old process from writing.
func (c *workloads) proveFence(ctx context.Context, node *rig.Node, uid string) error {
	fmt.Printf("\n%s reaches the storage again, and the old process still tries to write.\n", node.Name)
	if err := c.world.Driver.HealPath(ctx, c.id(database), node.Name); err != nil {
		return err
	}
	if err := c.awaitRefusals(ctx, node, uid); err != nil {
		return err
	}
	fmt.Println("  it was refused each time: the volume is no longer published to its node")
	return nil
}

func (c *workloads) node(name string) *rig.Node {
	for _, n := range c.world.Nodes {
		if n.Name == name {
			return n
		}
	}
	return nil
}

// fail makes the path of the database's node to its volumes fail and waits
// until the database writes elsewhere.
func (c *workloads) fail(ctx context.Context, name string, steps func(old *v1.Pod) []milestone) (*Scene, error) {
	return c.failOver(ctx, name, steps, func(from string) error {
		fmt.Printf("\n%s fails to reach the storage of %s-0.\n", from, database)
		for _, id := range c.volumesOn(from) {
			if err := c.world.Driver.FailPath(ctx, id, from); err != nil {
				return err
			}
		}
		return nil
	})
}

// failOver measures a failover, and prints its timeline.
func (c *workloads) failOver(ctx context.Context, name string, steps func(old *v1.Pod) []milestone, fault func(node string) error) (*Scene, error) {
	scene, err := c.measureFailover(ctx, name, steps, fault)
	if err == nil {
		scene.print()
	}
	return scene, err
}

// measureFailover injects a fault on the database's node, and waits until the database writes elsewhere.
func (c *workloads) measureFailover(ctx context.Context, name string, steps func(old *v1.Pod) []milestone, fault func(node string) error) (*Scene, error) {
	old := c.world.Pod(rig.Namespace, database+"-0")
	from := old.Spec.NodeName
	scene := &Scene{Name: name, From: from, Fault: time.Now()}
	if err := fault(from); err != nil {
		return scene, err
	}
	pod, err := c.world.AwaitRunning(ctx, old.Name, string(old.UID))
	if err != nil {
		return scene, err
	}
	scene.To = pod.Spec.NodeName
	c.uids = append(c.uids, string(pod.UID))
	first, err := c.world.AwaitFirstWrite(ctx, database, pod)
	if err != nil {
		return scene, err
	}
	scene.addStep("first write on "+scene.To, first)
	if err := scene.addMilestones(ctx, c.world, append(steps(old), movedSteps(old, pod, c.volumes[database].Name)...)); err != nil {
		return scene, err
	}
	if scene.To == from {
		return scene, fmt.Errorf("the database came back on %s", from)
	}
	return scene, nil
}

// volumesOn lists the volumes that fail together: the database's, and on the
// bystanders' node theirs.
func (c *workloads) volumesOn(node string) []string {
	ids := []string{c.id(database)}
	if node == firstNode {
		ids = append(ids, c.id(optedOut), c.id(hostPath), c.id(shared))
	}
	return ids
}

// heal restores the first node's storage, and waits until its hold is released.
func (c *workloads) heal(ctx context.Context) error {
	fmt.Printf("\n%s reaches its storage again.\n", firstNode)
	for _, id := range c.volumesOn(firstNode) {
		if err := c.world.Driver.HealPath(ctx, id, firstNode); err != nil {
			return err
		}
	}
	return c.released(ctx, firstNode)
}

// released waits until a node's hold is released.
func (c *workloads) released(ctx context.Context, name string) error {
	begun := time.Now()
	if err := c.world.Await(ctx, "the hold on "+name+" comes off", func() bool {
		node := c.world.Node(name)
		return node != nil && !held(node)
	}); err != nil {
		return err
	}
	fmt.Printf("  %8.3f s  the hold comes off\n", time.Since(begun).Seconds())
	return nil
}

// remove deletes the database and its claim, and returns the seconds until that volume, and no other, is
// gone at the driver.
func (c *workloads) remove(ctx context.Context) (seconds float64, err error) {
	fmt.Println("\nThe database and its claim are deleted.")
	begun := time.Now()
	apps := c.world.Client.AppsV1().StatefulSets(rig.Namespace)
	background := metav1.DeletePropagationBackground
	if err := apps.Delete(ctx, database, metav1.DeleteOptions{PropagationPolicy: &background}); err != nil {
		return 0, fmt.Errorf("deleting StatefulSet %s: %w", database, err)
	}
	if err := c.world.Unprovision(ctx, database, c.volumes[database]); err != nil {
		return 0, err
	}
	seconds = time.Since(begun).Seconds()
	fmt.Printf("  %8.3f s  its volume is gone at the driver, and its PersistentVolume too\n", seconds)
	left, err := c.world.DriverVolumes(ctx)
	if err != nil {
		return 0, err
	}
	for claim, pv := range c.volumes {
		if _, there := left[pv.Name]; there == (claim == database) {
			return 0, fmt.Errorf("the volume of %s is at the driver: %v", claim, there)
		}
	}
	if len(left) != len(c.volumes)-1 {
		return 0, fmt.Errorf("the driver has %d volumes, want those of the %d claims that are left", len(left), len(c.volumes)-1)
	}
	fmt.Printf("  the driver has the volumes of the other %d claims, and no more\n", len(left))
	return seconds, nil
}

// milestone is a step that the observer sees.
type milestone struct {
	what  string
	match func(rig.Change) bool
}

func signalled(old *v1.Pod) []milestone {
	return []milestone{
		{"signal: the node monitor reports that volumes fail", func(ch rig.Change) bool {
			n, ok := ch.New.(*storagev1.CSINode)
			return ok && n.Name == old.Spec.NodeName && reported(n)
		}},
		{"verdict confirmed, the node held by a taint", func(ch rig.Change) bool {
			n, ok := ch.New.(*v1.Node)
			return ok && n.Name == old.Spec.NodeName && held(n)
		}},
	}
}

func evictedSteps(old *v1.Pod) []milestone {
	return append(signalled(old), milestone{"evicted", deleting(old)})
}

func fencedSteps(old *v1.Pod) []milestone {
	return append(append(signalled(old), milestone{"evicted, to no avail", deleting(old)}), cutOffSteps(old)...)
}

func offSteps(old *v1.Pod) []milestone {
	return append([]milestone{givenUp(old)}, cutOffSteps(old)...)
}

func givenUp(old *v1.Pod) milestone {
	return milestone{"Kubernetes gives the node up", func(ch rig.Change) bool {
		n, ok := ch.New.(*v1.Node)
		return ok && n.Name == old.Spec.NodeName && !nodestate.Reported(n).Ready()
	}}
}

func cutOffSteps(old *v1.Pod) []milestone {
	return []milestone{
		{"fence recorded", func(ch rig.Change) bool {
			va, ok := ch.New.(*storagev1.VolumeAttachment)
			return ok && va.Spec.NodeName == old.Spec.NodeName && volume.Fenced(va)
		}},
		{"the fence is acknowledged, and so the pod is marked Failed", func(ch rig.Change) bool {
			p, ok := ch.New.(*v1.Pod)
			return ok && p.UID == old.UID && p.Status.Phase == v1.PodFailed
		}},
	}
}

func movedSteps(old, pod *v1.Pod, pv string) []milestone {
	return []milestone{
		{"pod gone", func(ch rig.Change) bool {
			p, ok := ch.Old.(*v1.Pod)
			return ok && ch.Verb == "deleted" && p.UID == old.UID
		}},
		{"VolumeAttachment gone", func(ch rig.Change) bool {
			va, ok := ch.Old.(*storagev1.VolumeAttachment)
			return ok && ch.Verb == "deleted" && va.Spec.NodeName == old.Spec.NodeName && *va.Spec.Source.PersistentVolumeName == pv
		}},
		{"new pod bound to " + pod.Spec.NodeName, func(ch rig.Change) bool {
			p, ok := ch.New.(*v1.Pod)
			return ok && p.UID == pod.UID && p.Spec.NodeName != ""
		}},
		{"attached to " + pod.Spec.NodeName, func(ch rig.Change) bool {
			va, ok := ch.New.(*storagev1.VolumeAttachment)
			return ok && va.Spec.NodeName == pod.Spec.NodeName && *va.Spec.Source.PersistentVolumeName == pv && va.Status.Attached
		}},
		{"running", func(ch rig.Change) bool {
			p, ok := ch.New.(*v1.Pod)
			return ok && p.UID == pod.UID && p.Status.Phase == v1.PodRunning
		}},
	}
}

func deleting(old *v1.Pod) func(rig.Change) bool {
	return func(ch rig.Change) bool {
		p, ok := ch.New.(*v1.Pod)
		return ok && p.UID == old.UID && p.DeletionTimestamp != nil
	}
}

func reported(node *storagev1.CSINode) bool {
	report, err := volume.ParseNodeReport(cmp.Or(node.Annotations[volume.NodeReportKey(rig.Driver)], node.Annotations[volume.NodeReportKey(volume.ClusterName)]))
	return err == nil && slices.ContainsFunc(report.Volumes, func(v volume.VolumeReport) bool { return v.Condition != nil })
}

func held(node *v1.Node) bool {
	return rig.HasTaint(node, volume.HoldKey(rig.Driver)) || rig.HasTaint(node, volume.HoldKey(volume.ClusterName))
}
