package powerfence

import (
	"context"
	"fmt"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
)

// StopConfigMap stops all power fencing for as long as it exists. It is not on the Node, which an autoscaler
// may delete.
const StopConfigMap = "ha-sidecar-power-stopped"

// stopFencing handles a node that runs although its device reported it as off. The device switches another
// machine or suspends this one, and the other devices may be as wrong.
func (c *Controller) stopFencing(ctx context.Context, node *v1.Node) error {
	cause := fmt.Sprintf("Node %s kept running after its power device had reported it off, so two nodes may have written its volumes", node.Name)
	c.warnOnce(ctx, node.Name, EventStopped, cause+". No machine is switched off any more. Check those volumes, "+c.howToResume())

	// The taint is the evidence for the next leader. If it went before the stop is stored, a crash would let fencing go on.
	if err := c.storeStop(ctx, cause); err != nil {
		return err
	}

	node, err := c.untaint(ctx, node)
	if err != nil {
		return err
	}
	return c.abandonFence(ctx, node)
}

func (c *Controller) howToResume() string {
	return fmt.Sprintf("correct the devices, prove each with a power test (docs/setup/power-fence.md#the-reboot-test), and then delete ConfigMap %s/%s", c.cfg.Namespace, StopConfigMap)
}

func (c *Controller) storeStop(ctx context.Context, cause string) error {
	if !c.cfg.IsLeader() {
		return kube.ErrNotLeader
	}

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	_, err := c.cfg.Client.CoreV1().ConfigMaps(c.cfg.Namespace).Create(ctx, &v1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Name: StopConfigMap}, Data: map[string]string{"cause": cause},
	}, metav1.CreateOptions{})
	if err != nil && !apierrors.IsAlreadyExists(err) {
		return fmt.Errorf("creating ConfigMap %s/%s: %w", c.cfg.Namespace, StopConfigMap, err)
	}

	c.setStopped(true)
	return nil
}

// syncStop reads from the API server whether power fencing is stopped.
func (c *Controller) syncStop(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	_, err := c.cfg.Client.CoreV1().ConfigMaps(c.cfg.Namespace).Get(ctx, StopConfigMap, metav1.GetOptions{})
	if err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("checking for ConfigMap %s/%s: %w", c.cfg.Namespace, StopConfigMap, err)
	}

	c.setStopped(err == nil)
	return nil
}

func (c *Controller) setStopped(stopped bool) {
	c.stopped.Store(stopped)
	c.metrics.stopped.Set(oneIf(stopped))
}
