package cnpg

import (
	"context"
	"fmt"
	"regexp"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
)

// AwaitIdle waits until the operator has no connection to the instance, as in a cluster where nothing has changed lately.
//
// An instance closes that connection 20 s after the last request. If its node goes silent before that, the operator's
// next request waits 30 s on the dead connection, instead of 2 s for a new one. Every failover is then that much later.
func (o *Operator) AwaitIdle(ctx context.Context, instance *v1.Pod) error {
	return o.awaitConnected(ctx, instance, false)
}

// Wake makes the operator reconcile the instance's Cluster, and waits until it has a connection to the instance.
func (o *Operator) Wake(ctx context.Context, instance *v1.Pod) error {
	patch := fmt.Appendf(nil, `{"metadata": {"annotations": {"woken": %q}}}`, time.Now().Format(time.RFC3339Nano))
	if _, err := o.world.Client.CoreV1().Pods(instance.Namespace).Patch(ctx, instance.Name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		return fmt.Errorf("annotating pod %s: %w", instance.Name, err)
	}
	return o.awaitConnected(ctx, instance, true)
}

func (o *Operator) awaitConnected(ctx context.Context, instance *v1.Pod, want bool) error {
	operator, err := o.awaitLeader(ctx, "")
	if err != nil {
		return err
	}
	connection := regexp.MustCompile(regexp.QuoteMeta(operator.Status.PodIP) + `:\d+ +ESTABLISHED`)
	if err := wait.PollUntilContextCancel(ctx, time.Second, true, func(ctx context.Context) (bool, error) {
		sockets, err := run(o.world.Cluster.Command(ctx, "kubectl", "exec", instance.Name, "--container=postgres", "--", "netstat", "-tn"))
		return connection.MatchString(sockets) == want, err
	}); err != nil {
		return fmt.Errorf("watching the operator's connection to pod %s: %w", instance.Name, err)
	}
	return nil
}
