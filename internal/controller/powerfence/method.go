package powerfence

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
)

// errReadsOn is why a machine is not verified to be off although its devices answer.
var errReadsOn = errors.New("reads the machine as on")

// method is one way to switch a machine off: a single device, or all of the machine's outlets.
type method []device

// methodsOf returns the alternative ways to switch a machine with these devices. All outlets form one method, because a
// machine with two power cords runs on either. That method has the place of the first outlet.
func methodsOf(devices []device) (methods []method) {
	for _, d := range devices {
		if i := slices.IndexFunc(methods, method.isOutlets); i >= 0 && d.outlet {
			methods[i] = append(methods[i], d)
		} else {
			methods = append(methods, method{d})
		}
	}
	return methods
}

func (m method) isOutlets() bool { return m[0].outlet }

// String names the method in events.
func (m method) String() string {
	if len(m) > 1 {
		return fmt.Sprintf("%s (%d outlets)", m[0], len(m))
	}
	return m[0].String()
}

// witnesses returns the devices of other methods that can contradict an "off", because they read the machine's own state.
// An outlet does not: it is on while its machine is off.
func (m method) witnesses(all []method) (devices []device) {
	for _, other := range all {
		if !other.isOutlets() && other[0].identity() != m[0].identity() {
			devices = append(devices, other...)
		}
	}
	return devices
}

// target describes what the method switches, without credentials.
func (m method) target() string {
	var targets []string
	for _, d := range m {
		targets = append(targets, d.target())
	}
	return strings.Join(targets, "\n\n")
}

// pattern identifies the providerID entries of the power file that the method is from, so that one test can count for all
// their nodes. It is empty for an entry that names one node.
func (m method) pattern() (pattern string) {
	for _, d := range m {
		pattern += d.pattern
	}
	return pattern
}

// each calls the devices side by side, so that one which hangs delays no other.
func (call agentFunc) each(ctx context.Context, devices []device, a action) []error {
	errs := make([]error, len(devices))
	var wg sync.WaitGroup

	for i, d := range devices {
		wg.Go(func() { errs[i] = call(ctx, d, a) })
	}
	wg.Wait()
	return errs
}

// switchOff returns nil only if the machine is verified to be off. Some agents answer bad parameters with the
// exit code for off, so neither call is trusted alone.
func (call agentFunc) switchOff(ctx context.Context, m method, witnesses []device) error {
	if err := errors.Join(call.each(ctx, m, actionOff)...); err != nil {
		return err
	}
	if err := call.verifyOff(ctx, m, witnesses); err != nil {
		return fmt.Errorf("%s reported success for off, but %w", m, err)
	}
	return nil
}

// verifyOff returns nil if the method reads off, and no witness reads on. A witness need not answer: a BMC loses its
// power with the outlets.
func (call agentFunc) verifyOff(ctx context.Context, m method, witnesses []device) error {
	// An answer of nil means "on".
	answers := call.each(ctx, witnesses, actionStatus)
	if i := slices.Index(answers, nil); i >= 0 {
		return fmt.Errorf("%s %w; if that device is an outlet, set outlet: true, and else check for another power cord or a wrong entry", witnesses[i], errReadsOn)
	}

	// The method comes last, because a witness may take a minute, and the answer must be fresh.
	for i, err := range call.each(ctx, m, actionStatus) {
		switch {
		case errors.Is(err, errReadsOff):
		case err == nil:
			return fmt.Errorf("%s %w", m[i], errReadsOn)
		default:
			return err
		}
	}
	return nil
}

func isReadsOff(err error) bool { return errors.Is(err, errReadsOff) }
