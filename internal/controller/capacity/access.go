package capacity

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/klog/v2"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/base/backoff"
)

// maxVerbBackoff bounds the backoff of a refused verb, so that a newly granted permission is noticed soon.
const maxVerbBackoff = time.Minute

// access tracks the verbs that the API server refuses because a permission or the resource is missing. A
// refused verb has one backoff for all items, so that they do not call the driver for results that cannot be
// written.
type access struct {
	clock clock.PassiveClock
	// start and max bound the backoff of a refused verb.
	start, max time.Duration
	namespace  string
	logger     klog.Logger
	report     func(error)

	mu sync.Mutex
	// refused has the verbs that the API server refuses at present.
	refused map[string]refusal
	// blocked has the items that need each refused verb.
	blocked map[string]map[item]bool
	// reporting serializes reports, so that the last one is current.
	reporting sync.Mutex
}

// refusal is the state of one refused verb.
type refusal struct {
	// err is the latest refusal, with its remedy.
	err error
	// count is the number of refusals in a row.
	count int
	// until is when the verb may be tried again.
	until time.Time
}

func newAccess(cfg Config) *access {
	return &access{
		clock: cfg.Clock, start: cfg.RetryIntervalStart, max: max(cfg.RetryIntervalStart, min(cfg.RetryIntervalMax, maxVerbBackoff)),
		namespace: cfg.Namespace, report: cfg.Report, logger: klog.Background(),
		refused: map[string]refusal{}, blocked: map[string]map[item]bool{},
	}
}

// refused reports whether a permission or the resource is missing.
func refused(err error) bool {
	return apierrors.IsForbidden(err) || apierrors.IsMethodNotSupported(err) || apierrors.IsNotFound(err)
}

// observe records the result of a request, and reports whether it was refused.
func (a *access) observe(verb string, err error) bool {
	// For a delete or a patch, NotFound only means that the object is gone.
	namesObject := verb == "delete" || verb == "patch"
	objectGone := namesObject && apierrors.IsNotFound(err)
	missing := !namesObject && apierrors.IsNotFound(err)
	isRefused := refused(err) && !objectGone
	if err != nil && !isRefused {
		return false
	}

	a.reporting.Lock()
	defer a.reporting.Unlock()
	a.mu.Lock()
	r, wasRefused := a.refused[verb]
	if isRefused {
		r.count++
		r.until = a.clock.Now().Add(backoff.Exponential(a.start, a.max, r.count))
		r.err = a.explain(verb, err, missing)
		a.refused[verb] = r
	} else {
		delete(a.refused, verb)
	}
	all := a.errLocked()
	a.mu.Unlock()

	// Log and report only a change, so that retries stay quiet.
	if wasRefused == isRefused {
		return isRefused
	}
	switch {
	case isRefused:
		a.logger.Error(all, "Cannot publish storage capacity")
	case all != nil:
		// The remaining refusals were already reported.
		a.logger.Info("The API server allows a refused verb again", "verb", verb)
		return isRefused
	default:
		a.logger.Info("Publishing storage capacity again")
	}
	a.report(all)
	return isRefused
}

// block records that an item needs a refused verb.
func (a *access) block(it item, verb string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.blocked[verb] == nil {
		a.blocked[verb] = map[item]bool{}
	}
	a.blocked[verb][it] = true
}

// unblock records that an item is up to date. A refusal is cleared once no item needs its verb.
func (a *access) unblock(it item) {
	a.reporting.Lock()
	defer a.reporting.Unlock()

	a.mu.Lock()
	cleared := false
	for verb, items := range a.blocked {
		if !items[it] {
			continue
		}
		delete(items, it)
		if _, ok := a.refused[verb]; ok && len(items) == 0 {
			delete(a.refused, verb)
			cleared = true
		}
	}
	all := a.errLocked()
	a.mu.Unlock()

	if cleared {
		a.logger.Info("A refused verb is no longer needed")
		a.report(all)
	}
}

// explain adds the remedy to a refusal.
func (a *access) explain(verb string, err error, missing bool) error {
	if missing {
		return fmt.Errorf("the API server does not know CSIStorageCapacity of storage.k8s.io/v1, or there is no namespace %s (%s): use Kubernetes 1.24 or later, or disable capacity tracking: %w", a.namespace, verb, err)
	}
	return fmt.Errorf("may not %s csistoragecapacities of storage.k8s.io in namespace %s: grant get, list, watch, create, update, patch and delete to this service account by a Role, or check for a quota or a terminating namespace: %w", verb, a.namespace, err)
}

// remaining returns how long the verb's backoff still lasts.
func (a *access) remaining(verb string) time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	r, ok := a.refused[verb]
	if !ok {
		return 0
	}
	return r.until.Sub(a.clock.Now())
}

// errLocked joins the errors of all refused verbs. The caller holds mu.
func (a *access) errLocked() error {
	var errs []error
	for _, verb := range slices.Sorted(maps.Keys(a.refused)) {
		errs = append(errs, a.refused[verb].err)
	}
	return errors.Join(errs...)
}

// verbs returns the verbs that are refused, sorted.
func (a *access) verbs() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Sorted(maps.Keys(a.refused))
}

// backoffError is the error of an item that needs a refused verb.
type backoffError struct {
	verb string
	wait time.Duration
}

func (r *backoffError) Error() string {
	return fmt.Sprintf("%s was refused, trying again in %v", r.verb, r.wait)
}
