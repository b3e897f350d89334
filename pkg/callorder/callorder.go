// Package callorder creates the Order of attach.Config, csiprovisioner.Config, resizer.Config and snapshotter.Config.
// Controllers that share one keep conflicting calls on a volume apart, as described in
// docs/sidecar/resize-and-snapshots.md#the-order-of-calls-on-a-volume.
package callorder

import (
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/csi/order"
)

// Table has the calls in flight to one driver. Create it with New; only the controllers call its methods.
type Table = order.Table

// Config limits the waits that delay a pod. With a limit of zero, the call does not wait. A fence never waits.
type Config struct {
	// MaxAttachWait is how long an attach waits for an offline expansion. Use the resizer's Timeout.
	MaxAttachWait time.Duration
	// MaxDetachWait is how long a detach waits for a snapshot or a clone. Use the snapshotter's Timeout.
	MaxDetachWait time.Duration
}

// New returns a Table for all controllers of one driver.
func New(cfg Config) *Table {
	return order.New(map[order.Kind]time.Duration{order.Publish: cfg.MaxAttachWait, order.Unpublish: cfg.MaxDetachWait})
}
