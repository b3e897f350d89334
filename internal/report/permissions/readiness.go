package permissions

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"k8s.io/client-go/kubernetes"
	"k8s.io/klog/v2"
)

// recheckInterval is the shortest time between two checks, and the timeout of one.
const recheckInterval = 10 * time.Second

// Readiness fails the readiness probe while an essential right is missing. It asks the API server at the start, while
// a right is missing, and after a forbidden request. It therefore sends no reviews while the process works.
type Readiness struct {
	result    atomic.Pointer[error]
	forbidden chan struct{}
}

// NewReadiness returns a Readiness that fails until Run has made its first check.
func NewReadiness() *Readiness {
	r := &Readiness{forbidden: make(chan struct{}, 1)}
	r.result.Store(new(errors.New("not checked yet")))
	return r
}

// Ready returns an error that names the missing rights, or nil.
func (r *Readiness) Ready() error { return *r.result.Load() }

// Recheck asks for another check, because the API server has forbidden a request.
func (r *Readiness) Recheck() {
	select {
	case r.forbidden <- struct{}{}:
	default:
	}
}

// Run checks those of the rights that are essential, until ctx ends. namespace is that of the process.
func (r *Readiness) Run(ctx context.Context, client kubernetes.Interface, namespace string, rights []Right) error {
	rights = slices.DeleteFunc(slices.Clone(rights), func(right Right) bool { return !right.Essential })
	for {
		missing := checkEssential(ctx, client, namespace, rights)
		r.result.Store(&missing)
		if missing != nil {
			r.Recheck()
		}

		select {
		case <-ctx.Done():
			return nil
		case <-time.After(recheckInterval):
		}

		// Check again only after a forbidden request, or while a right is missing.
		select {
		case <-ctx.Done():
			return nil
		case <-r.forbidden:
		}
	}
}

// checkEssential returns an error that names the missing rights. A check that fails does not keep the process from
// being ready: if a right is missing, the first forbidden request leads to another check.
func checkEssential(ctx context.Context, client kubernetes.Interface, namespace string, rights []Right) error {
	ctx, cancel := context.WithTimeout(ctx, recheckInterval)
	defer cancel()

	missing, err := findDenied(ctx, client, namespace, rights)
	switch {
	case err != nil:
		klog.FromContext(ctx).V(2).Info("Could not check the permissions", "err", err)
	case len(missing) > 0:
		return fmt.Errorf("ha-sidecar may not %s; %s, or apply the manifest in this container's log", describe(missing), Upgrade)
	}
	return nil
}
