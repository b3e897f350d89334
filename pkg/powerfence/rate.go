package powerfence

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/budget"
)

// OffsConfigMap has the power-offs of the last hour, in format version 1: a key for each boot of a node, with the
// time in RFC 3339. Deleting it starts the count again.
const OffsConfigMap = "ha-sidecar-power-offs"

// verifiedSuffix marks a second key of a boot, once its machine was verified to be off. The limit counts attempts.
const verifiedSuffix = ".verified"

// minOffsPerHour is the default of maxOffsPerHour, unless more nodes than that may fail at once.
const minOffsPerHour = 3

// recentOffs counts the boots that were switched off within an hour. A fence does not wait until its own is stored,
// so that a quota or a webhook on ConfigMaps cannot block it.
type recentOffs struct {
	mu              sync.Mutex
	stored, unsaved map[string]string
}

func offKey(node *v1.Node) string {
	return fmt.Sprintf("%.200s_%s", node.Name, digest(node.Status.NodeInfo.BootID))
}

// dropExpired removes the times that are over an hour old, or unreadable.
func dropExpired(offs map[string]string, now time.Time) {
	maps.DeleteFunc(offs, func(_, value string) bool {
		at, err := time.Parse(time.RFC3339, value)
		return err != nil || now.Sub(at).Abs() >= time.Hour
	})
}

// allows reports whether the node's boot is counted already, or one more may be.
func (o *recentOffs) allows(node *v1.Node, limit int, now time.Time) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	all := o.listLocked(now)
	return all[offKey(node)] != "" || len(all) < limit
}

// charge counts the node's boot if allows is true, and reports whether it is.
func (o *recentOffs) charge(node *v1.Node, limit int, now time.Time) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch all := o.listLocked(now); {
	case all[offKey(node)] != "":
		return true
	case len(all) >= limit:
		return false
	}
	o.unsaved[offKey(node)] = now.UTC().Format(time.RFC3339)
	return true
}

// noteVerified ignores a machine that was found off without an attempt.
func (o *recentOffs) noteVerified(node *v1.Node, now time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.listLocked(now)[offKey(node)] != "" {
		o.unsaved[offKey(node)+verifiedSuffix] = now.UTC().Format(time.RFC3339)
	}
}

func (o *recentOffs) countVerified(now time.Time) int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.entriesLocked(now)) - len(o.listLocked(now))
}

// listLocked returns the attempts.
func (o *recentOffs) listLocked(now time.Time) map[string]string {
	all := o.entriesLocked(now)
	maps.DeleteFunc(all, func(key, _ string) bool { return strings.HasSuffix(key, verifiedSuffix) })
	return all
}

func (o *recentOffs) entriesLocked(now time.Time) map[string]string {
	all := maps.Clone(o.unsaved)
	maps.Copy(all, o.stored)
	dropExpired(all, now)
	return all
}

// setStored keeps an unsaved power-off until a read has shown it.
func (o *recentOffs) setStored(data map[string]string, now time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.stored = data
	dropExpired(o.unsaved, now)
	maps.DeleteFunc(o.unsaved, func(key, at string) bool { return data[key] == at })
}

func (o *recentOffs) listUnsaved() map[string]string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return maps.Clone(o.unsaved)
}

func (c *Controller) offsStore() configMap {
	return configMap{c.cfg.Client, c.cfg.Namespace, OffsConfigMap}
}

// syncOffs reads the power-offs from the API server, among them those of earlier leaders.
func (c *Controller) syncOffs(ctx context.Context) error {
	data, err := c.offsStore().read(ctx)
	if err == nil {
		c.offs.setStored(data, c.cfg.Clock.Now())
	}
	return err
}

func (c *Controller) saveOffs(ctx context.Context) error {
	unsaved := c.offs.listUnsaved()
	if len(unsaved) == 0 || !c.cfg.IsLeader() {
		return nil
	}
	return c.offsStore().update(ctx, func(data map[string]string) error {
		maps.Copy(data, unsaved)
		dropExpired(data, c.cfg.Clock.Now())
		return nil
	})
}

func (c *Controller) maxOffsPerHour(nodes int) int {
	atOnce := max(budget.NodeLimit(c.cfg.MaxFailingNodes, nodes), budget.NodeLimit(c.cfg.MaxSilentNodes, nodes))
	return cmp.Or(c.file.Load().maxOffsPerHour, max(minOffsPerHour, atOnce))
}

// findRateObstacle ends a series of power-offs whose cause moves with the pods.
func (c *Controller) findRateObstacle(node *v1.Node, nodes int) string {
	if limit := c.maxOffsPerHour(nodes); !c.offs.allows(node, limit, c.cfg.Clock.Now()) {
		return fmt.Sprintf("the limit of power-offs in an hour is reached (maxOffsPerHour: %d); find what hangs the nodes, and then wait, or delete %s", limit, c.offsStore())
	}
	return ""
}
