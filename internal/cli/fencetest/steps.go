package fencetest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch/testpod"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	// hangsAfter is how long the writes behind the fence may take. Multipath can queue one for ever.
	hangsAfter = 30 * time.Second
	// unmountGrace is how long the node may take to stop the writer and to report the unmount. 3PAR's settings queue
	// a write for 90 s.
	unmountGrace = 90 * time.Second
)

// gather starts a writer on node, fences it, and reads the volume from another node. It records what it observes in
// t.seen, so that a test that ends early can still be judged.
func (t *test) gather(ctx context.Context, node *v1.Node) error {
	t.Step("Creating claim %s/%s, and a writer from image %s", t.record.Namespace, t.record.Claim, t.Image)
	if _, err := t.client.CoreV1().PersistentVolumeClaims(t.record.Namespace).Create(ctx, t.newClaim(), metav1.CreateOptions{}); err != nil {
		return fmt.Errorf("creating the scratch claim: %w", err)
	}
	pod, command, err := runPod[[]string](ctx, t, t.newPod(testpod.Writer, node))
	if err != nil {
		return err
	}
	t.record.Node = pod.Spec.NodeName

	pv, err := t.claim().FindVolume(ctx)
	if err != nil {
		return err
	}
	if source := kube.CSISource(pv); source == nil || source.Driver == kube.NFSDriver {
		return errors.New("the claim has no volume of a CSI driver")
	}
	t.seen.sort = classfence.SortOf(pv)
	t.Step("The volume stands for the %s of this class", t.seen.sort)

	writer := newSession(ctx, func(ctx context.Context, in io.Reader, out io.Writer) error {
		return t.connection.Exec(ctx, pod, scratch.Container, command, in, out)
	})
	err = t.fenceWriter(ctx, writer, pv)
	writer.close(nil)
	if err != nil {
		return err
	}

	// A failure is stored at once, in case the command is killed. conclude stores it again, and reports an error.
	if outcome, _ := judge(t.seen); outcome == classfence.Failed {
		_ = t.store(ctx)
	}
	return t.readElsewhere(ctx)
}

// fenceWriter sets the fence under a writer that works, and watches the writes that follow.
func (t *test) fenceWriter(ctx context.Context, writer *session, pv *v1.PersistentVolume) error {
	if err := t.awaitWrite(ctx, writer, scratch.WritesToWork); err != nil {
		return err
	}
	t.seen.before = t.seen.last
	if !scratch.Works(t.seen.before) {
		return fmt.Errorf("a write failed before the fence: %s", t.seen.before.Error)
	}

	t.Step("The writer on node %s has synced %d writes; setting the %s fence", t.record.Node, t.seen.before.Succeeded, t.kind)
	if err := writer.whileAnswering(ctx, func(ctx context.Context) error { return t.setFence(ctx, pv) }); err != nil {
		return err
	}
	atAck, err := writer.ask()
	if err != nil {
		return err
	}
	t.seen.atAck = &atAck
	t.seen.last = atAck

	t.Step("The fence is acknowledged; no write after number %d may arrive", atAck.Begun)
	watch, cancel := context.WithTimeout(ctx, min(hangsAfter, t.Timeout/2))
	defer cancel()
	err = t.awaitWrite(watch, writer, atAck.Begun+writesAfter)
	timedOut := errors.Is(err, statuscmd.ErrInterrupted) && ctx.Err() == nil
	if !timedOut {
		return err
	}

	// Only a writer that still answers shows that its write hangs.
	last, err := writer.ask()
	if err != nil {
		return err
	}
	t.seen.last = last
	t.seen.hangs = true
	return nil
}

func (t *test) setFence(ctx context.Context, pv *v1.PersistentVolume) error {
	va, err := t.findAttachment(ctx, pv)
	if err != nil {
		return err
	}
	source := kube.CSISource(pv)
	t.record.Attachment = va.Name
	t.record.Volume = volume.UniqueName(source.Driver, volume.Handle(source.VolumeHandle))
	if err := t.closeNode(ctx, va); err != nil {
		return err
	}
	if t.kind.BlocksAddresses() {
		return t.setNetworkFence(ctx, source)
	}
	return t.detach(ctx, va)
}

// awaitWrite waits until the write with a number has succeeded or failed.
func (t *test) awaitWrite(ctx context.Context, writer *session, number int64) error {
	return t.Await(ctx, "the writer", func() error {
		r, err := writer.ask()
		if err != nil {
			return statuscmd.Permanent(err)
		}
		t.seen.last = r
		if max(r.Succeeded, r.Failed) < number {
			return fmt.Errorf("write %d has not returned", r.Begun)
		}
		return nil
	})
}

// stopWriter frees the volume for the reader. A network fence ends only after the unmount, which would otherwise flush
// the refused writes.
func (t *test) stopWriter(ctx context.Context) error {
	t.Step("Of %d writes, number %d was the last to succeed; stopping the writer", t.seen.last.Begun, t.seen.last.Succeeded)
	grace, cancel := context.WithTimeout(ctx, min(unmountGrace, t.Timeout))
	defer cancel()
	err := t.removePod(grace, testpod.Writer)
	if err == nil {
		err = t.awaitUnmounted(grace)
	}
	if err == nil {
		return errors.Join(t.unpin(ctx), t.liftNetworkFence(ctx))
	}
	if ctx.Err() != nil {
		return statuscmd.ErrInterrupted
	}

	// The node may still have the mount, so only the fence keeps it from writing beside the reader.
	if outcome, _ := judge(t.seen); outcome == classfence.Failed {
		return errors.New("the writer's node can still write, so no other node may mount the volume")
	}
	t.Step("Node %s has not unmounted the volume; it stays fenced while the volume leaves, as in a failover", t.record.Node)
	if err := t.recordStuckMount(ctx); err != nil {
		return err
	}
	err = t.client.CoreV1().Pods(t.record.Namespace).Delete(ctx, t.record.podName(testpod.Writer), metav1.DeleteOptions{GracePeriodSeconds: new(int64)})
	if ignoreNotFound(err) != nil {
		return fmt.Errorf("deleting the writer by force: %w", err)
	}

	// kube-controller-manager notices within a minute that the attachment is gone.
	if err := t.client.StorageV1().VolumeAttachments().Delete(ctx, t.record.Attachment, metav1.DeleteOptions{}); ignoreNotFound(err) != nil {
		return fmt.Errorf("deleting VolumeAttachment %s: %w", t.record.Attachment, err)
	}
	return t.unpin(ctx)
}

func (t *test) recordStuckMount(ctx context.Context) error {
	node, err := t.getNode(ctx, t.record.Node)
	if err != nil {
		return err
	}
	t.record.Stuck = true
	t.record.BootID = node.Status.NodeInfo.BootID
	return t.storeRecord(ctx)
}

func (t *test) readElsewhere(ctx context.Context) error {
	if err := t.stopWriter(ctx); err != nil {
		return err
	}
	nodes, err := t.client.CoreV1().Nodes().List(ctx, metav1.ListOptions{Limit: 2})
	if err == nil && len(nodes.Items) < 2 {
		return errors.New("the cluster has no second node")
	}
	node, err := t.getNode(ctx, t.record.Node)
	if err != nil {
		return err
	}
	t.Step("Reading the volume from another node")
	pod, arrived, err := runPod[int64](ctx, t, t.newPod(testpod.Reader, node))
	if err != nil {
		return err
	}
	t.seen.arrived = &arrived
	t.Step("Node %s finds write %d on the volume", pod.Spec.NodeName, arrived)
	return nil
}

func (t *test) getNode(ctx context.Context, name string) (*v1.Node, error) {
	node, err := t.client.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return nil, fmt.Errorf("reading node %s: %w", name, err)
	}
	return node, nil
}
