package powerfence

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// After a blackout one machine may boot minutes later than the others, and no leader has seen it start (ADR 63).

// bootWitnesses is how many of the working nodes stand for all.
const bootWitnesses = 4

// readEndOfBlackout returns when at least half of the working nodes have booted, if they did so recently and after a
// failed node's last renewal. Otherwise it returns zero.
func (c *Controller) readEndOfBlackout(ctx context.Context, failed nodestate.NodeWithLease) (time.Time, error) {
	working := slices.DeleteFunc(c.listNodes(), func(node *v1.Node) bool { return !c.isUp(node) })
	witnesses := min(bootWitnesses, len(working))
	now := c.cfg.Clock.Now()

	var boots []time.Time
	for i := range witnesses {
		witness := working[i*len(working)/witnesses].Name
		pods, err := c.readPodsOn(ctx, witness)
		if err != nil {
			return time.Time{}, err
		}

		// By a clock that is ahead, pods that have run for long would seem to have started after the failure.
		ahead := max(0, c.leases.RenewTime(witness).Sub(now))
		if at := nodestate.BootSince(pods, failed.RenewTime.Add(ahead)).Add(-ahead); now.Sub(at) < bootsWithin {
			boots = append(boots, at)
		}
	}

	// The other half may have a UPS.
	if len(boots) == 0 || 2*len(boots) < witnesses {
		return time.Time{}, nil
	}

	// Clocks are often wrong after a blackout. One that is ahead must not lengthen the wait.
	return slices.MinFunc(append(boots, now), time.Time.Compare), nil
}

// readAfterBlackout reads the power of a failed node's machine after a blackout. If the machine is on, it has probably
// started with the others, and gets the time to boot.
func (c *Controller) readAfterBlackout(ctx context.Context, s sinceLastRenewal, m power.Method, endedAt time.Time) error {
	result := c.call.VerifyOff(ctx, m, nil)
	c.readings.note(s, result, c.cfg.Clock.Now())

	switch {
	case errors.Is(result, power.ErrReadsOn):
		c.readings.noteStart(s, endedAt)
	case result != nil:
		// A BMC has to boot too. An "off" would be repeated until it answers, and then hit the machine in mid-boot.
		return fmt.Errorf("reading the power after a blackout: %w", result)
	}
	return nil
}

// readPodsOn lists the pods of a node from the API server's cache, because our own omits the times of the sandboxes.
func (c *Controller) readPodsOn(ctx context.Context, node string) ([]v1.Pod, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	onNode := fields.OneTermEqualSelector("spec.nodeName", node)
	list, err := c.cfg.Client.CoreV1().Pods(metav1.NamespaceAll).List(ctx, metav1.ListOptions{FieldSelector: onNode.String(), ResourceVersion: "0"})
	if err != nil {
		return nil, fmt.Errorf("listing the pods of node %s: %w", node, err)
	}
	return list.Items, nil
}
