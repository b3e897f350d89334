//go:build integration

package compat

import (
	"context"
	"errors"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/addonsfence"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/detachfence"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
)

// firstWithClassFences is the index of the first commit whose `ha-sidecar cluster` fences at the storage.
const firstWithClassFences = 3

// classFenced is a database on node-1, whose StorageClass declares a fence.
type classFenced struct {
	*fixture
	old *v1.Pod
}

const fencedClaim = "data"

func startClassFenced(t *testing.T, last release, kind classfence.Kind, parameters map[string]string, changes ...func(*rig.Config)) (context.Context, classFenced) {
	t.Helper()
	fx := start(t, last, func(cfg *rig.Config) {
		asCluster(cfg)
		cfg.Lax = kind == classfence.Detach
		cfg.Values = append(cfg.Values, "cluster.fences."+rig.Class+"="+string(kind), "failover.fenceAddresses={InternalIP}")
		for _, change := range changes {
			change(cfg)
		}
	})
	ctx := rig.Context(t, changeTimeout)
	fx.must(fx.StartUpstream(ctx, "csi-provisioner"))
	_, err := fx.NewClass(ctx, rig.Class, func(class *storagev1.StorageClass) { class.Parameters = parameters })
	fx.must(err)
	fx.cordonOthers(ctx, fx.Nodes[0], true)
	c := classFenced{fx, fx.database(ctx, fencedClaim, fx.Nodes[0].Name)}
	fx.cordonOthers(ctx, fx.Nodes[0], false)
	c.awaitOneWriter(ctx)
	return ctx, c
}

// awaitOneWriter checks the volume after so many further lines that a second writer would be among them.
func (c classFenced) awaitOneWriter(ctx context.Context) {
	c.t.Helper()
	before, _ := c.Lines(fencedClaim) // missing before the first write
	c.MustAwait(ctx, c.t, "the database writes", func() bool {
		lines, _ := c.Lines(fencedClaim)
		return len(lines) > len(before)+100
	})
	_, err := c.CheckVolume(fencedClaim, string(c.old.UID))
	c.must(err)
}

// rebootAndUse requires that the fenced node can write to a volume after a reboot.
func (c classFenced) rebootAndUse(ctx context.Context) {
	c.t.Helper()
	node := c.Nodes[0]
	c.must(node.SwitchOff(ctx))
	c.must(node.SwitchOn(ctx))
	c.cordonOthers(ctx, node, true)
	current := c.Pod(rig.Namespace, c.old.Name)
	c.must(c.Client.CoreV1().Pods(rig.Namespace).Delete(ctx, current.Name, metav1.DeleteOptions{}))
	c.awaitMoved(ctx, fencedClaim, current)
	c.check(ctx)
}

// denies reports whether the keep-off policy of any release denies an attachment. For a moment after an upgrade, the
// API server still applies the last one.
func (c classFenced) denies(ctx context.Context, va *storagev1.VolumeAttachment) bool {
	_, err := c.Client.StorageV1().VolumeAttachments().Create(ctx, va, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
	return err != nil && strings.Contains(err.Error(), "["+detachfence.ConfigMap+"]")
}

// inBothDirections runs a test as an upgrade and, with a release, as a rollback.
func inBothDirections(t *testing.T, test func(t *testing.T, first release, next rig.Release)) {
	forEachFormat(t, firstWithClassFences, func(t *testing.T, last release) {
		t.Run("upgrade", func(t *testing.T) { test(t, last, rig.Current) })
		if last.isReleased {
			t.Run("rollback", func(t *testing.T) { test(t, release{Release: rig.Current}, last.Release) })
		}
	})
}

func TestEachFinishesTheDetachFenceOfTheOther(t *testing.T) {
	inBothDirections(t, func(t *testing.T, first release, next rig.Release) {
		ctx, c := startClassFenced(t, first, classfence.Detach, nil)
		fault, err := c.Driver.Inject(ctx, simctl.Fault{Method: "ControllerUnpublishVolume", Code: codes.Unavailable})
		c.must(err)
		c.must(c.Nodes[0].Partition(ctx))
		_, err = c.Driver.AwaitHits(ctx, fault, 1)
		c.must(err)

		c.takeOver(ctx, next)
		c.wantStays(ctx)
		c.must(c.Driver.Clear(ctx, fault))
		c.awaitMoved(ctx, fencedClaim, c.old)
		c.awaitOneWriter(ctx)
		c.rebootAndUse(ctx)
	})
}

func TestEachFinishesTheNetworkFenceObjectOfTheOther(t *testing.T) {
	inBothDirections(t, func(t *testing.T, first release, next rig.Release) {
		ctx, c := startClassFenced(t, first, classfence.Network, rig.NetworkFenceParameters())
		c.must(errors.Join(c.InstallCSIAddons(ctx), c.CreateNetworkFenceSecret(ctx)))
		objects := func() int {
			list, err := c.Dynamic.Resource(addonsfence.Fences).List(ctx, metav1.ListOptions{})
			c.must(err)
			return len(list.Items)
		}
		c.must(c.Nodes[0].Partition(ctx))
		c.MustAwait(ctx, t, "there is a NetworkFence", func() bool { return objects() > 0 })

		c.takeOver(ctx, next)
		c.wantStays(ctx)
		c.must(c.StartCSIAddons(ctx))
		c.awaitMoved(ctx, fencedClaim, c.old)
		c.awaitOneWriter(ctx)
		c.rebootAndUse(ctx)
		if n := objects(); n > 0 {
			t.Errorf("%d NetworkFences are left", n)
		}
	})
}

func TestKeepOffEntryOfAReleaseLastsUntilTheReboot(t *testing.T) {
	forEachFormat(t, firstWithClassFences, func(t *testing.T, last release) {
		ctx, c := startClassFenced(t, last, classfence.Detach, nil)
		pv, node := c.VolumeOf(fencedClaim).Name, c.Nodes[0]
		fenced, other := rig.VolumeAttachment(c.Attachment(pv, node.Name).Name, pv, node.Name), rig.VolumeAttachment("other", "other", node.Name)
		c.must(node.Partition(ctx))
		c.awaitMoved(ctx, fencedClaim, c.old)

		c.switchTo(ctx, rig.Current)
		c.MustAwait(ctx, t, "the driver's other volumes are kept off too", func() bool {
			widened := c.denies(ctx, other)
			if !c.denies(ctx, fenced) {
				t.Fatalf("the fenced volume may return to %s", node.Name)
			}
			return widened
		})
		c.awaitOneWriter(ctx)
		c.rebootAndUse(ctx)
	})
}

// takeOver is switchTo, and waits until the next version leads.
func (c classFenced) takeOver(ctx context.Context, next rig.Release, flags ...string) {
	c.t.Helper()
	c.switchTo(ctx, next, flags...)
	c.MustAwait(ctx, c.t, "the next version leads", func() bool { return c.Leader() != nil })
}

// wantStays requires that the first pod is still the only writer.
func (c classFenced) wantStays(ctx context.Context) {
	c.t.Helper()
	c.awaitOneWriter(ctx)
	if c.isDeleted() {
		c.t.Fatalf("%s was deleted without a fence", c.old.Name)
	}
}

func (c classFenced) isDeleted() bool {
	pod := c.Pod(rig.Namespace, c.old.Name)
	return pod == nil || pod.UID != c.old.UID
}
