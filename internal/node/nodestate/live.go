package nodestate

import (
	"context"
	"errors"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
)

const (
	// RenewedWithin is how soon a kubelet renews its Lease once the API server is available: a
	// request may hang for 10 seconds, and it waits up to 7 before the next.
	RenewedWithin = 20 * time.Second
	// readTimeout bounds the live reads of one check.
	readTimeout = 5 * time.Second
	// readNodeTimeout bounds ReadNode.
	readNodeTimeout = 10 * time.Second
)

// ErrNotYet is the result of a check that found a node not to have failed so far. It is no fault.
var ErrNotYet = errors.New("the node does not count as failed yet")

// CanFail reports whether Confirm may succeed for a node in this state.
func (l *Leases) CanFail(name string, s State) bool {
	return s.GivenUp() || l.earlyEvidenceOf(name, l.cfg.Clock.Now()) != noEvidence
}

// IsGone reports whether a node's machine reads off, or has been silent for Config.Silence.
func (l *Leases) IsGone(name string) bool {
	return l.earlyEvidenceOf(name, l.cfg.Clock.Now()) == machineGone
}

// GivenUp reports whether Kubernetes itself no longer expects the node to report.
func (s State) GivenUp() bool { return s.Deleted() || s.Unknown() }

// Confirm marks a node as failed, or returns why not. It reads the Node and its Lease from the API server, because
// kube-controller-manager and this process may both have missed renewals.
func (l *Leases) Confirm(ctx context.Context, name string) (State, error) {
	last, _ := l.lastSeen(name)
	grace := l.cfg.Grace
	if l.cfg.Silence > 0 {
		// A kubelet whose request hangs may miss one renewal. Half of the Lease's duration allows for that.
		grace = max(grace, last.grace)
	}

	// A Lease that this process has only just begun to watch may be renewed at any moment.
	gone := l.IsGone(name)
	if !gone && l.cfg.Clock.Since(last.at) < grace {
		return State{}, fmt.Errorf("%w: its Lease has been watched for less than %v", ErrNotYet, grace)
	}

	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	node, err := l.cfg.Client.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		node = nil
	} else if err != nil {
		return State{}, fmt.Errorf("reading node %s: %w", name, err)
	}
	renewTime, err := ReadRenewTime(ctx, l.cfg.Client, name)
	if err != nil {
		return State{}, err
	}

	state := Of(node, Signs{Failed: true}, trustNothing)
	within := RenewedWithin
	if state.GivenUp() {
		within = min(within, l.cfg.Grace)
	}
	switch {
	case !renewTime.IsZero() && !renewTime.Equal(last.renewTime):
		// The cache may lag behind the API server. Without this check, a working node would be fenced.
		return State{}, fmt.Errorf("%w: it renews its Lease", ErrNotYet)
	case !gone && l.couldRenewFor(l.cfg.Clock.Now()) < within:
		// After an API server outage all Leases are old, and healthy nodes may become Unknown.
		return State{}, fmt.Errorf("%w: the API server has been available for less than %v", ErrNotYet, within)
	case !l.CanFail(name, state):
		return State{}, fmt.Errorf("%w: its Ready condition is not Unknown", ErrNotYet)
	case !gone && l.mayBeShortOutage(name, state, l.cfg.Clock.Now()):
		// The administrator has asked that an outage of this length restarts no pod.
		return State{}, fmt.Errorf("%w: it has been away for less than %v", ErrNotYet, l.cfg.Silence)
	case l.mayReconnect(name, state, l.cfg.Clock.Now()):
		// Its pods probably still work, so a fence would cause an outage where there is none.
		return State{}, fmt.Errorf("%w: its machine runs, and its kubelet has time to reconnect", ErrNotYet)
	case l.awaitsOthers(name, l.cfg.Clock.Now()):
		// Otherwise the first node of a mass failure would be fenced before the circuit breaker opens.
		return State{}, fmt.Errorf("%w: other nodes may have stopped with it, and are not overdue yet", ErrNotYet)
	}

	l.markFailed(name, failure{renewTime: renewTime, early: !state.GivenUp()})
	return state, nil
}

// ReadFailed reports whether a node has failed, and its Lease on the API server has not been renewed since. The informer may
// be behind, so the recorded failure alone could get a node fenced that is back.
func (l *Leases) ReadFailed(ctx context.Context, node string) (bool, error) {
	last, failed := l.failedWith(node)
	if !failed {
		return false, nil
	}

	renewTime, err := l.readRenewTimeBriefly(ctx, node)
	return err == nil && renewTime.Equal(last), err
}

// ReadFailedEarly is FailedEarly, confirmed by the Lease on the API server.
func (l *Leases) ReadFailedEarly(ctx context.Context, node string) (bool, error) {
	if !l.FailedEarly(node) {
		return false, nil
	}
	return l.ReadFailed(ctx, node)
}

// ReadRenewed reports whether a node has failed, and its Lease on the API server has been renewed since. A Lease that
// was deleted has not.
func (l *Leases) ReadRenewed(ctx context.Context, node string) (bool, error) {
	last, failed := l.failedWith(node)
	if !failed {
		return false, nil
	}

	renewTime, err := l.readRenewTimeBriefly(ctx, node)
	return !renewTime.IsZero() && !renewTime.Equal(last), err
}

// ReadStillFailed is ReadFailed, and false after an outage of the API server until the node has had time to renew
// its Lease.
func (l *Leases) ReadStillFailed(ctx context.Context, node string) (bool, error) {
	// No kubelet can renew its Lease while the API server is down, so an old Lease shows nothing just after an outage. The
	// node may have recovered meanwhile, and its machine would be switched off for nothing.
	gone := l.IsGone(node)
	if !gone && l.couldRenewFor(l.cfg.Clock.Now()) < min(RenewedWithin, l.cfg.Grace) {
		return false, nil
	}

	return l.ReadFailed(ctx, node)
}

func (l *Leases) readRenewTimeBriefly(ctx context.Context, node string) (time.Time, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	return ReadRenewTime(ctx, l.cfg.Client, node)
}

// NodeWithLease is a Node and the renewTime of its Lease, which is zero if it has none.
type NodeWithLease struct {
	*v1.Node
	RenewTime time.Time
}

// ReadNode reads a Node and its Lease from the API server.
func ReadNode(ctx context.Context, client kubernetes.Interface, name string) (NodeWithLease, error) {
	ctx, cancel := context.WithTimeout(ctx, readNodeTimeout)
	defer cancel()

	node, err := client.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return NodeWithLease{}, fmt.Errorf("reading node %s: %w", name, err)
	}

	renewTime, err := ReadRenewTime(ctx, client, name)
	if err != nil {
		return NodeWithLease{}, err
	}
	return NodeWithLease{node, renewTime}, nil
}

// ReadRenewTime reads the renewTime of a node's Lease from the API server. It is zero if there is none.
func ReadRenewTime(ctx context.Context, client kubernetes.Interface, node string) (time.Time, error) {
	lease, err := client.CoordinationV1().Leases(v1.NamespaceNodeLease).Get(ctx, node, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return time.Time{}, nil
	case err != nil:
		return time.Time{}, fmt.Errorf("reading the Lease of node %s: %w", node, err)
	}
	return renewTimeOf(lease), nil
}

// ReadLeaseDuration reads how long a node's Lease lasts. It fails if there is no Lease.
func ReadLeaseDuration(ctx context.Context, client kubernetes.Interface, node string) (time.Duration, error) {
	const kubeletDefault = 40 * time.Second
	lease, err := client.CoordinationV1().Leases(v1.NamespaceNodeLease).Get(ctx, node, metav1.GetOptions{})
	switch {
	case err != nil:
		return 0, fmt.Errorf("reading the Lease of node %s: %w", node, err)
	case lease.Spec.LeaseDurationSeconds == nil:
		return kubeletDefault, nil
	}
	return time.Duration(*lease.Spec.LeaseDurationSeconds) * time.Second, nil
}
