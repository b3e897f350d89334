package virtualnode

import (
	"context"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/pkg/kri"
	"github.com/ha-sidecar/ha-sidecar/pkg/kri/agent"
	"github.com/ha-sidecar/ha-sidecar/pkg/kri/container"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/process"
)

// SyncPod mounts what the pod uses and starts the containers that are due.
func (p *podProvider) SyncPod(ctx context.Context, pod *v1.Pod, status *container.PodStatus, reasons *kri.ReasonCache) error {
	if err := p.remember(pod); err != nil {
		return err
	}
	plan := agent.PlanPod(pod, status)
	if len(plan.Start) == 0 {
		return p.mounts.Refresh(ctx, pod)
	}
	var result container.PodSyncResult
	volumes, err := p.mounts.Mount(ctx, pod)
	if ctx.Err() != nil {
		return ctx.Err() // Cancellation is not a failure of the pod.
	}
	if err == nil {
		err = p.recordSandbox(pod.UID)
	}

	after := time.Duration(0)
	for _, c := range plan.Start {
		r := container.NewSyncResult(container.StartContainer, c.Name)
		result.AddSyncResult(r)
		if err != nil {
			r.Fail(container.ErrFailedMount, err.Error())
			continue
		}
		if wait := p.start(ctx, pod, c, status.FindContainerStatus(c.Name), volumes, r); wait > 0 && (after == 0 || wait < after) {
			after = wait
		}
	}
	if err != nil {
		p.cfg.Recorder.Event(pod, v1.EventTypeWarning, "FailedMount", err.Error())
	}
	if reasons != nil {
		reasons.Update(pod.UID, result)
	}
	return agent.RetryAfter(result.Error(), after)
}

// start starts a container and records the outcome in r. It returns the remaining restart backoff, if any.
func (p *podProvider) start(ctx context.Context, pod *v1.Pod, c *v1.Container, seen *container.Status, volumes map[string]string, r *container.SyncResult) time.Duration {
	id, attempt := process.ID{Pod: pod.UID, Name: c.Name}, 0
	if seen != nil {
		attempt = seen.RestartCount + 1
		if wait := p.restarts.remaining(id, seen.RestartCount, seen.StartedAt, seen.FinishedAt); wait > 0 {
			r.Fail(container.ErrCrashLoopBackOff, fmt.Sprintf("back-off restarting failed container %s of pod %s/%s after attempt %d",
				c.Name, pod.Namespace, pod.Name, seen.RestartCount))
			return wait
		}
	}
	spec, err := p.spec(pod, c, id, volumes)
	if err != nil {
		r.Fail(container.ErrCreateContainerConfig, err.Error())
		return 0
	}
	spec.Attempt = attempt
	if err := p.runtime.Start(spec); err != nil {
		r.Fail(container.ErrRunContainer, err.Error())
		return 0
	}
	klog.FromContext(ctx).Info("Started container", "container", c.Name, "attempt", attempt)
	p.cfg.Recorder.Eventf(pod, v1.EventTypeNormal, "Started", "Started container %s", c.Name)
	return 0
}
