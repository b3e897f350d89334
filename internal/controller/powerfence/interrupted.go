package powerfence

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// isInterrupted reports whether a test has not switched its machine on again by the time that it had announced.
func (r result) isInterrupted(now time.Time) bool {
	return r.isUnfinished() && now.After(r.OffUntil.Time)
}

// finishInterruptedTests starts the machines that tests have left off. It runs in observe mode too, as tests do.
func (c *Controller) finishInterruptedTests(ctx context.Context) {
	for key, r := range ptr.Deref(c.results.Load(), nil) {
		if !r.isInterrupted(c.cfg.Clock.Now()) || !c.cfg.IsLeader() {
			continue
		}

		node, err := c.nodes.Get(r.Node)
		if err != nil {
			// The quota needs only the name. finish reads the Node itself, and ends the test if that is gone.
			node = &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: r.Node}}
		}

		c.withinQuota(node, "finish test "+key, func() { c.finishInterruptedTest(ctx, key, r) })
	}
}

func (c *Controller) finishInterruptedTest(ctx context.Context, key string, r result) {
	done, err := finisher{c.cfg.Client, c.proofs(), c.file.Load(), c.call}.finish(ctx, key, r)
	switch {
	case err != nil && ctx.Err() == nil:
		c.warnOfFile(ctx, EventTestUnfinished, fmt.Sprintf("The power test of node %s was interrupted, and a machine may still be off, retrying: %v", r.Node, err))
	case done != "":
		c.report(ctx, r.Node, v1.EventTypeWarning, EventTestInterrupted, "A power test was interrupted. "+done)
	}
}

// finisher ends interrupted tests, for the leader and for the next test.
type finisher struct {
	client kubernetes.Interface
	proofs kube.ConfigMap
	file   *power.File
	call   power.AgentFunc
}

// finish switches on what a test has left off, and describes what it has done. It does nothing if the result has changed.
func (f finisher) finish(ctx context.Context, key string, r result) (done string, err error) {
	unchanged := func(data map[string]string) bool { return parseResults(data)[key].encode() == r.encode() }
	if data, err := f.proofs.Data(ctx); err != nil || !unchanged(data) {
		return "", err
	}

	ended := r
	done, err = f.switchOn(ctx, key, &ended)
	if err == nil {
		ended.OffUntil = metav1.Time{}
	}

	if ended == r {
		return "", err
	}
	return done, errors.Join(err, f.proofs.Update(ctx, func(data map[string]string) error {
		if unchanged(data) {
			data[key] = ended.encode()
		}
		return nil
	}))
}

// switchOn starts the machine if it is off, and notes in r what that shows.
func (f finisher) switchOn(ctx context.Context, key string, r *result) (done string, err error) {
	node, err := readNode(ctx, f.client, r.Node)
	if apierrors.IsNotFound(err) {
		return "Its Node was deleted; if a machine is still off, start it yourself", nil
	} else if err != nil {
		return "", err
	}

	m := findTested(f.file, node.Node, key)
	_, paused := kube.Paused(node)
	switch {
	case node.Status.NodeInfo.BootID != r.BootID:
		return "The machine has booted since; repeat the test", nil
	case m == nil:
		return "Its entry has changed since; if a machine is still off, start it yourself", nil
	case paused, nodestate.HasDeliberateOutOfService(node.Node):
		return "The node is paused or out of service; if its machine is still off, start it yourself", nil
	}

	answers := f.call.Each(ctx, m, power.ActionStatus)
	if !slices.ContainsFunc(answers, power.IsReadsOff) {
		return "The machine is on; repeat the test", errors.Join(answers...)
	}

	// If all devices read off while the node runs, they are another machine's. One of two outlets may just be off because
	// the test ended between them.
	allOff := !slices.ContainsFunc(answers, func(err error) bool { return !power.IsReadsOff(err) })
	if allOff && nodestate.Reported(node.Node).Responds() {
		r.Outcome = failed
		r.Reason = readsOffWhileRunning(m, r.Node).Error()
	}

	return "The machine that it had left off is switched on; repeat the test", errors.Join(f.call.Each(ctx, m, power.ActionOn)...)
}
