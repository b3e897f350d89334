package drill

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch/testpod"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

const (
	// logTimeout ends the wait for a kubelet that is cut.
	logTimeout = 2 * time.Second
	// silentAfter is how long a writer must show no new write before it counts as cut. No verdict of a pass depends on it.
	silentAfter = 5 * time.Second
	// readsToWatch take the successor at least 10 s, in which a writer that still runs would try 100 writes.
	readsToWatch = 100
	// moveTimeout is the time after which a pod that is down pages.
	moveTimeout = 5 * time.Minute
	// remindAfter is the time between two lines about the same wait.
	remindAfter = 30 * time.Second
	// explainAfter is longer than a step of a move that works. Kubernetes warns during such a move too, of what passes by itself.
	explainAfter = 2 * time.Minute
)

// awaitWriter returns once the pod has shown that it can write.
func (d *drill) awaitWriter(ctx context.Context) error {
	err := d.Await(ctx, "pod "+d.podName()+" to write", func() error {
		pod, err := d.getPod(ctx)
		switch {
		case err != nil:
			return err
		case pod == nil:
			return fmt.Errorf("it does not exist%s", d.claim().LastWarnings(ctx, d.podName()))
		case pod.Status.Phase == v1.PodPending:
			return fmt.Errorf("it is Pending%s", d.claim().LastWarnings(ctx, pod.Name))
		}

		line, err := d.readLine(ctx, pod)
		switch {
		case hasRestarted(pod):
			return statuscmd.Permanent(fmt.Errorf("its container has ended (the image must be an ha-sidecar that has drill --run): %w", cmp.Or(err, errRestarted)))
		case err != nil:
			return err
		case line.Foreign != "", line.Found != nil:
			return statuscmd.Permanent(d.spareVolume(ctx, cmp.Or(line.Foreign, path.Base(testpod.DataFile))))
		case line.Wrote.Failed > 0:
			return statuscmd.Permanent(fmt.Errorf("a write has failed: %s", line.Wrote.Error))
		case !scratch.Works(line.Wrote):
			return fmt.Errorf("write %d has not returned", line.Wrote.Begun)
		}

		d.seen = evidence{pod: pod.UID, from: pod.Spec.NodeName, synced: line.Wrote.Succeeded, syncedAt: time.Now()}
		return nil
	})
	if err != nil {
		return err
	}

	if d.node != "" && d.seen.from != d.node {
		return fmt.Errorf("the scheduler has put the pod on node %s, and not on %s, which may be full or out of the volume's reach; choose another with --node", d.seen.from, d.node)
	}
	_, err = d.claim().FindVolume(ctx)
	return cmp.Or(err, d.checkServesNoShare(ctx, d.seen.from))
}

// spareVolume keeps the cleanup from deleting a volume that was not empty, and returns the error that ends the drill.
func (d *drill) spareVolume(ctx context.Context, file string) error {
	refusal := fmt.Sprintf("the new volume already has %q, so StorageClass %s gives a claim the data of others", file, d.class)

	name, err := d.claim().KeepVolume(context.WithoutCancel(ctx))
	if err != nil {
		d.leavesAll = true
		return fmt.Errorf("%s, and %w; set that volume's reclaim policy to Retain, and only then delete StatefulSet and claim %s/%s yourself", refusal, err, d.namespace, d.name)
	}
	return fmt.Errorf("%s; that data is kept, and you may delete the object PersistentVolume %s afterwards", refusal, name)
}

var errRestarted = errors.New("it was started again")

func hasRestarted(pod *v1.Pod) bool {
	return slices.ContainsFunc(pod.Status.ContainerStatuses, func(c v1.ContainerStatus) bool { return c.RestartCount > 0 })
}

// follow observes until the evidence is complete, or a step has taken too long. A step lasts while the screen says the
// same, so time without an API server counts for no other step.
func (d *drill) follow(ctx context.Context) error {
	shown := waitingForCut
	shownAt := time.Now()
	spent := map[stage]time.Duration{}

	for last := time.Now(); !d.seen.isComplete(); {
		select {
		case <-time.After(statuscmd.PollInterval):
		case <-ctx.Done():
		}

		current := d.observe(ctx)
		if ctx.Err() != nil {
			return statuscmd.ErrInterrupted
		}
		spent[current] += time.Since(last)
		last = time.Now()

		switch {
		case spent[current] >= d.limitOf(current):
			return timeoutError{stage: current, after: d.limitOf(current), detail: d.explain(ctx, current)}
		case current != shown:
			d.Step("%s", d.describe(current))
		case time.Since(shownAt) < remindAfter:
			continue
		case spent[current] < explainAfter:
			d.Step("Waiting for %s", current)
		default:
			d.Step("Waiting for %s%s", current, d.explain(ctx, current))
		}
		shown = current
		shownAt = time.Now()
	}
	return nil
}

// limitOf keeps a short --timeout from failing a move that is on time.
func (d *drill) limitOf(s stage) time.Duration {
	if s == waitingForCut {
		return d.Timeout
	}
	return max(d.Timeout, moveTimeout)
}

// stage is what the drill waits for.
type stage string

const (
	waitingForCut       stage = "the machine to be cut"
	waitingForMove      stage = "the pod to be moved"
	waitingForSuccessor stage = "the successor to start"
	watching            stage = "the successor to write and to check the volume"
	waitingForServer    stage = "an API server"
)

type timeoutError struct {
	stage  stage
	after  time.Duration
	detail string
}

func (e timeoutError) Error() string {
	return fmt.Sprintf("waited %v for %s%s", e.after, e.stage, e.detail)
}

// observe adds to d.seen what the cluster shows now.
func (d *drill) observe(ctx context.Context) stage {
	pod, err := d.getPod(ctx)
	switch {
	case err != nil:
		return waitingForServer
	case pod == nil:
		return waitingForSuccessor
	case pod.UID == d.seen.pod:
		return d.observeWriter(ctx, pod)
	default:
		return d.observeSuccessor(ctx, pod)
	}
}

func (d *drill) observeWriter(ctx context.Context, pod *v1.Pod) stage {
	line, err := d.readLine(ctx, pod)
	switch {
	case err != nil: // as its kubelet is cut
	case line.Found != nil:
		// The log is asked for by name, and so may be that of a successor which has appeared just now.
		d.seen.restarted = hasRestarted(pod)
	case line.Wrote.Succeeded > d.seen.synced:
		d.seen.synced = line.Wrote.Succeeded
		d.seen.syncedAt = time.Now()
	}

	if time.Since(d.seen.syncedAt) < silentAfter {
		return waitingForCut
	}
	d.seen.wasCut = true
	return waitingForMove
}

func (d *drill) observeSuccessor(ctx context.Context, pod *v1.Pod) stage {
	d.seen.to = pod.Spec.NodeName
	if pod.Status.Phase == v1.PodPending {
		return waitingForSuccessor
	}

	line, err := d.readLine(ctx, pod)
	if err == nil {
		d.seen.successor = &line
	}
	if d.seen.successor == nil {
		return waitingForSuccessor
	}

	if err := d.readMove(ctx); err != nil {
		return waitingForServer
	}
	return watching
}

// readMove reads ha-sidecar's record of the move, which has the times.
func (d *drill) readMove(ctx context.Context) error {
	d.seen.knowsMove = false
	return d.servers.try(ctx, func(ctx context.Context, client kubernetes.Interface) error {
		claim, err := client.CoreV1().PersistentVolumeClaims(d.namespace).Get(ctx, d.name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		pv, err := client.CoreV1().PersistentVolumes().Get(ctx, claim.Spec.VolumeName, metav1.GetOptions{})
		if err != nil {
			return err
		}

		d.seen.move, _ = move.LastMoveOf(pv)
		d.seen.knowsMove = true
		return nil
	})
}

// getPod returns nil while the StatefulSet has none.
func (d *drill) getPod(ctx context.Context) (pod *v1.Pod, err error) {
	err = d.servers.try(ctx, func(ctx context.Context, client kubernetes.Interface) error {
		pod, err = client.CoreV1().Pods(d.namespace).Get(ctx, d.podName(), metav1.GetOptions{})
		return err
	})
	if apierrors.IsNotFound(err) {
		return nil, nil
	}
	return pod, err
}

func (d *drill) readLine(ctx context.Context, pod *v1.Pod) (line testpod.Line, _ error) {
	ctx, cancel := context.WithTimeout(ctx, logTimeout)
	defer cancel()

	log, err := d.servers.client().CoreV1().Pods(d.namespace).GetLogs(pod.Name, &v1.PodLogOptions{Container: scratch.Container, TailLines: new(int64(1))}).DoRaw(ctx)
	if err != nil {
		return line, fmt.Errorf("reading its log: %w", err)
	}
	if json.Unmarshal(log, &line) != nil {
		return line, fmt.Errorf("its log ends in %.300q", bytes.TrimSpace(log))
	}
	return line, nil
}

// explain returns what Kubernetes and ha-sidecar have last said about a wait for them.
func (d *drill) explain(ctx context.Context, s stage) string {
	if s == waitingForCut || s == waitingForServer {
		return ""
	}

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return d.claim().LastWarnings(ctx, d.podName())
}
