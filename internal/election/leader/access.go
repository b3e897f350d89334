package leader

import (
	"errors"
	"fmt"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

// refusalGrace is how long a refused request is retried: a starting API server refuses every request
// until it has loaded the RBAC roles.
const refusalGrace = 15 * time.Second

// access tracks whether the API server permits the reads, or the writes, of a lease.
type access struct {
	// granted is set by the first permitted request. Later refusals count as transient.
	granted bool
	// refusedSince is zero unless the last request was refused.
	refusedSince time.Time
}

// trackAccess records the result of a request and returns it. A permanent refusal is also kept for
// acquire: an election that retries forever on missing RBAC would go unnoticed.
func (l *watchedLock) trackAccess(a *access, err error) error {
	advice := remedy(err)
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case err == nil, apierrors.IsNotFound(err) && !namespaceMissing(err), apierrors.IsConflict(err), apierrors.IsAlreadyExists(err):
		*a, l.denied = access{granted: true}, nil
		return err
	case advice == "" || a.granted:
		a.refusedSince = time.Time{}
		return err
	case a.refusedSince.IsZero():
		a.refusedSince = l.clock.Now()
	}
	maybeTransient := apierrors.IsForbidden(err) || apierrors.IsUnauthorized(err)
	if maybeTransient && l.clock.Since(a.refusedSince) < refusalGrace {
		return err
	}
	l.denied = fmt.Errorf("no access to lease %s/%s: %w; %s", l.ns, l.name, err, advice)
	return err
}

func (l *watchedLock) permanentRefusal() error {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.denied
}

// remedy returns what the user can do about a refusal, or "" for any other error.
func remedy(err error) string {
	switch {
	case apierrors.IsForbidden(err):
		return "grant get, create and update on leases in that namespace, or run one replica with --leader-election=false"
	case apierrors.IsUnauthorized(err):
		return "check that the credentials are for this cluster and still valid"
	case apierrors.IsInvalid(err):
		return "check the name and labels of the lease"
	case namespaceMissing(err):
		return "create the namespace, or set --leader-election-namespace"
	default:
		return ""
	}
}

// namespaceMissing distinguishes a missing namespace from a missing lease, which is simply created.
func namespaceMissing(err error) bool {
	var status apierrors.APIStatus
	if !apierrors.IsNotFound(err) || !errors.As(err, &status) {
		return false
	}
	details := status.Status().Details
	return details != nil && details.Kind == "namespaces"
}
