package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"
)

// shutdown stops and unmounts every pod, after all workers have ended. The objects stay, so the next agent
// restarts the pods.
func (l *podLoop) shutdown(ctx context.Context) error {
	var known []*v1.Pod
	var workloads, services []workerState
	for _, st := range l.snapshot() {
		known = append(known, st.pod)
		if servesNode(st.pod) {
			services = append(services, st)
		} else {
			workloads = append(workloads, st)
		}
	}
	err := l.shutdownPods(ctx, workloads)
	// Clean up pods without a worker, as when the API server was never reached.
	found, getErr := l.provider.GetPods(ctx, true)
	if getErr == nil {
		getErr = l.provider.CleanupPods(ctx, known, found, nil)
	}
	return errors.Join(err, getErr, l.shutdownPods(ctx, services))
}

// servesNode reports whether other pods may depend on this one while they stop, as on a CSI node plugin.
func servesNode(pod *v1.Pod) bool {
	owner := metav1.GetControllerOf(pod)
	return pod.Spec.PriorityClassName == "system-node-critical" || owner != nil && owner.Kind == "DaemonSet"
}

func (l *podLoop) shutdownPods(ctx context.Context, pods []workerState) error {
	var group errgroup.Group
	for _, st := range pods {
		group.Go(func() error { return l.shutdownPod(ctx, st) })
	}
	return group.Wait()
}

func (l *podLoop) shutdownPod(ctx context.Context, st workerState) error {
	seen, err := l.observe(ctx, st.pod)
	if err != nil {
		return err
	}
	grace := ptr.Deref(cmp.Or(st.grace(), st.pod.Spec.TerminationGracePeriodSeconds), v1.DefaultTerminationGracePeriodSeconds)
	grace = max(1, min(grace, int64(l.cfg.ShutdownGrace.Seconds())))
	if err := l.provider.KillPod(ctx, st.pod, seen.Running(), new(grace)); err != nil {
		return fmt.Errorf("stopping pod %s: %w", st.pod.Name, err)
	}
	if err := l.provider.DeletePod(ctx, st.pod); err != nil {
		return fmt.Errorf("unmounting pod %s: %w", st.pod.Name, err)
	}
	return nil
}
