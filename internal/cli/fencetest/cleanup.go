package fencetest

import (
	"context"
	"errors"
	"fmt"
	"strings"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch/testpod"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

var (
	// errNodeGone does not end the fence, because the machine may still run.
	errNodeGone = errors.New("the Node is deleted, so if it will not return, make sure that its machine is off, " +
		"and remove the test's objects yourself (docs/setup/fence-test.md#after-an-interrupted-test)")
)

// cleanUp removes the objects of the record, and then the record. It forces nothing.
func (t *test) cleanUp(ctx context.Context) error {
	t.Step("Cleaning up")

	// The finalizer goes first: no verdict needs it now, and the policy keeps the volume off the node.
	err := errors.Join(t.endOptOut(ctx), t.unpin(ctx), t.removePod(ctx, testpod.Reader), t.removePod(ctx, testpod.Writer))

	// These steps stop at the first error. The record goes last, so that --cleanup finds what is left.
	for _, step := range []func(context.Context) error{t.removeProbe, t.liftNetworkFence, t.reopenNode, t.removeVolume, t.removeRecord} {
		if err == nil {
			err = step(ctx)
		}
	}
	if err == nil {
		return nil
	}

	return statuscmd.WithNext(
		fmt.Errorf("the cleanup is unfinished: %w; until it is, %s", err, strings.Join(t.record.Describe(), "; ")),
		status.Next{Why: "Remove that cause. This then finishes the cleanup.", Command: statuscmd.CleanUp(t.installed.Namespace)})
}

// endOptOut lets a node be fenced that has failed during the test, and so cannot remove the test's pod.
func (t *test) endOptOut(ctx context.Context) error {
	const patch = `{"metadata":{"annotations":{"` + volume.ScopeKey + `":null}}}`
	return t.Await(ctx, "claim "+t.record.Claim+" to lose its opt-out", func() error {
		_, err := t.client.CoreV1().PersistentVolumeClaims(t.record.Namespace).Patch(ctx, t.record.Claim, types.MergePatchType, []byte(patch), metav1.PatchOptions{})
		return ignoreNotFound(err)
	})
}

func ignoreNotFound(err error) error {
	if apierrors.IsNotFound(err) {
		return nil
	}
	return err
}

func (t *test) removePod(ctx context.Context, role testpod.Role) error {
	name := t.record.podName(role)
	return t.Await(ctx, "pod "+name+" to be deleted", func() error {
		return scratch.Gone(t.client.CoreV1().Pods(t.record.Namespace).Delete(ctx, name, metav1.DeleteOptions{}))
	})
}

// awaitUnmounted needs the kubelet's own report: a mount that is left could write again once the fence ends.
func (t *test) awaitUnmounted(ctx context.Context) error {
	err := t.Await(ctx, "node "+t.record.Node+" to unmount the scratch volume", func() error {
		err := t.checkUnmounted(ctx)
		if err != nil && t.record.Stuck && !t.onlyCleanup {
			return statuscmd.Permanent(err)
		}
		return err
	})
	if err != nil && !errors.Is(err, errNodeGone) {
		return fmt.Errorf("%w; if it cannot unmount, drain, reboot and uncordon it (docs/setup/fence-test.md#if-the-node-cannot-unmount)", err)
	}
	return err
}

func (t *test) checkUnmounted(ctx context.Context) error {
	node, err := t.client.CoreV1().Nodes().Get(ctx, t.record.Node, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return statuscmd.Permanent(errNodeGone)
	case err != nil:
		return err
	case !nodestate.Reported(node).Responds():
		return errors.New("the node does not respond")
	case kube.VolumeInUse(node, t.record.Volume):
		return errors.New("the volume is in its status.volumesInUse")
	case t.mayHaveStuckMount(node):
		return statuscmd.Permanent(errors.New("the mount was stuck, and the node has not rebooted; if you have checked that no mount or device of the volume is left, add --unmounted to --cleanup"))
	}
	return nil
}

// mayHaveStuckMount does not trust volumesInUse: a restarted kubelet omits the mount of a pod that was deleted by force.
func (t *test) mayHaveStuckMount(node *v1.Node) bool {
	boot := node.Status.NodeInfo.BootID
	hasRebooted := boot != "" && boot != t.record.BootID
	return t.record.Stuck && !hasRebooted && !t.unmounted
}

func (t *test) removeVolume(ctx context.Context) error { return t.claim().Remove(ctx, t.Progress) }

func (t *test) removeRecord(ctx context.Context) error {
	return t.Await(ctx, "ConfigMap "+recordName+" to be deleted", func() error {
		err := t.configMaps().Delete(ctx, recordName, metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(string(t.recordUID))})
		if apierrors.IsConflict(err) { // it is another run's
			return nil
		}
		return ignoreNotFound(err)
	})
}
