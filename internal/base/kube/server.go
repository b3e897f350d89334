package kube

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/rest"
	"k8s.io/klog/v2"
)

const (
	probeTimeout    = 10 * time.Second
	probeInterval   = time.Second
	waitLogInterval = 10 * time.Second
	// refusalGrace is how long refusals are retried: a starting API server refuses every request
	// until it has loaded the RBAC roles.
	refusalGrace = 15 * time.Second
)

// waitForServer polls the API server, which may be starting too. It fails only on a lasting refusal, or when ctx ends.
func waitForServer(ctx context.Context, client rest.Interface, host string) error {
	var refusedSince, loggedAt time.Time
	var last error
	err := wait.PollUntilContextCancel(ctx, probeInterval, true, func(ctx context.Context) (bool, error) {
		// Every authenticated client may read the version.
		err := client.Get().AbsPath("/version").Timeout(probeTimeout).MaxRetries(0).Do(ctx).Error()
		if err == nil {
			return true, nil
		}
		if ctx.Err() != nil {
			return false, ctx.Err() // an interrupted request says nothing about the server
		}

		last = err
		if refusal, ok := errors.AsType[*apierrors.StatusError](err); ok {
			last = fmt.Errorf("refused with status %d: %w", refusal.ErrStatus.Code, err)
			refusedSince = cmp.Or(refusedSince, time.Now())
		} else {
			refusedSince = time.Time{}
		}
		if !refusedSince.IsZero() && time.Since(refusedSince) >= refusalGrace {
			return false, last
		}

		if time.Since(loggedAt) >= waitLogInterval {
			klog.FromContext(ctx).Info("Waiting for the API server: check the network and the credentials", "server", host, "reason", last.Error())
			loggedAt = time.Now()
		}
		return false, nil
	})

	if err != nil {
		return fmt.Errorf("reaching the API server at %s: %w; check the network and the credentials", host, cmp.Or(last, err))
	}
	return nil
}
