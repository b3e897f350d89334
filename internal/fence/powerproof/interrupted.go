package powerproof

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// IsInterrupted reports whether a test has not switched its machine on again by the time that it had announced.
func (r Result) IsInterrupted(now time.Time) bool {
	return r.IsUnfinished() && now.After(r.OffUntil.Time)
}

// Finisher ends interrupted tests, for the leader and for the next test.
type Finisher struct {
	Client kubernetes.Interface
	// Namespace has ConfigMapName.
	Namespace string
	File      *power.File
	Call      power.AgentFunc
}

// Finish switches on what a test has left off, and describes what it has done. It does nothing if the result has changed.
func (f Finisher) Finish(ctx context.Context, key string, r Result) (done string, err error) {
	proofs := ConfigMapIn(f.Client, f.Namespace)
	unchanged := func(data map[string]string) bool { return Parse(data)[key].Encode() == r.Encode() }
	if data, err := proofs.Data(ctx); err != nil || !unchanged(data) {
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
	return done, errors.Join(err, proofs.Update(ctx, func(data map[string]string) error {
		if unchanged(data) {
			data[key] = ended.Encode()
		}
		return nil
	}))
}

// switchOn starts the machine if it is off, and notes in r what that shows.
func (f Finisher) switchOn(ctx context.Context, key string, r *Result) (done string, err error) {
	node, err := nodestate.ReadNode(ctx, f.Client, r.Node)
	if apierrors.IsNotFound(err) {
		return "Its Node was deleted; if a machine is still off, start it yourself", nil
	} else if err != nil {
		return "", err
	}

	m := FindTested(f.File, node.Node, key)
	_, paused := kube.Paused(node)
	switch {
	case node.Status.NodeInfo.BootID != r.BootID:
		return "The machine has booted since; repeat the test", nil
	case m == nil:
		return "Its entry has changed since; if a machine is still off, start it yourself", nil
	case paused, nodestate.HasDeliberateOutOfService(node.Node):
		return "The node is paused or out of service; if its machine is still off, start it yourself", nil
	}

	answers := f.Call.Each(ctx, m, power.ActionStatus)
	if !slices.ContainsFunc(answers, power.IsReadsOff) {
		return "The machine is on; repeat the test", errors.Join(answers...)
	}

	// If all devices read off while the node runs, they are another machine's. One of two outlets may just be off because
	// the test ended between them.
	allOff := !slices.ContainsFunc(answers, func(err error) bool { return !power.IsReadsOff(err) })
	if allOff && nodestate.Reported(node.Node).Responds() {
		r.Outcome = Failed
		r.Reason = DescribeFalseOff(m, r.Node)
	}

	return "The machine that it had left off is switched on; repeat the test", errors.Join(f.Call.Each(ctx, m, power.ActionOn)...)
}

// DescribeFalseOff is the reason of a method that fails because it reads a running node as off.
func DescribeFalseOff(m power.Method, node string) string {
	return fmt.Sprintf("%s reads the machine as off while node %s runs: the entry names another machine", m, node)
}
