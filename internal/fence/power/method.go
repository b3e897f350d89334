package power

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
)

// ErrReadsOn is why a machine is not verified to be off although its devices answer.
var ErrReadsOn = errors.New("reads the machine as on")

// Method is one way to switch a machine off: a single device, or all of the machine's outlets.
type Method []Device

// MethodsOf returns the alternative ways to switch a machine with these devices. All outlets form one method, because a
// machine with two power cords runs on either. That method has the place of the first outlet.
func MethodsOf(devices []Device) (methods []Method) {
	for _, d := range devices {
		if i := slices.IndexFunc(methods, Method.IsOutlets); i >= 0 && d.Outlet {
			methods[i] = append(methods[i], d)
		} else {
			methods = append(methods, Method{d})
		}
	}
	return methods
}

// IsOutlets reports whether the method switches the machine's outlets, and not the machine itself.
func (m Method) IsOutlets() bool { return m[0].Outlet }

// String names the method in events.
func (m Method) String() string {
	if len(m) > 1 {
		return fmt.Sprintf("%s (%d outlets)", m[0], len(m))
	}
	return m[0].String()
}

// Witnesses returns the devices of other methods that can contradict an "off", because they read the machine's own state.
// An outlet does not: it is on while its machine is off.
func (m Method) Witnesses(all []Method) (devices []Device) {
	for _, other := range all {
		if !other.IsOutlets() && other[0].identity() != m[0].identity() {
			devices = append(devices, other...)
		}
	}
	return devices
}

// Target describes what the method switches, without credentials.
func (m Method) Target() string {
	var targets []string
	for _, d := range m {
		targets = append(targets, d.Target())
	}
	return strings.Join(targets, "\n\n")
}

// Pattern identifies the providerID entries of the power file that the method is from, so that one test can count for all
// their nodes. It is empty for an entry that names one node.
func (m Method) Pattern() (pattern string) {
	for _, d := range m {
		pattern += d.Pattern
	}
	return pattern
}

// Each calls the devices side by side, so that one which hangs delays no other.
func (call AgentFunc) Each(ctx context.Context, devices []Device, a Action) []error {
	errs := make([]error, len(devices))
	var wg sync.WaitGroup

	for i, d := range devices {
		wg.Go(func() { errs[i] = call(ctx, d, a) })
	}
	wg.Wait()
	return errs
}

// SwitchOff returns nil only if the machine is verified to be off. Some agents answer bad parameters with the
// exit code for off, so neither call is trusted alone.
func (call AgentFunc) SwitchOff(ctx context.Context, m Method, witnesses []Device) error {
	if err := errors.Join(call.Each(ctx, m, ActionOff)...); err != nil {
		return err
	}
	if err := call.VerifyOff(ctx, m, witnesses); err != nil {
		return fmt.Errorf("%s reported success for off, but %w", m, err)
	}
	return nil
}

// VerifyOff returns nil if the method reads off, and no witness reads on. A witness need not answer: a BMC loses its
// power with the outlets.
func (call AgentFunc) VerifyOff(ctx context.Context, m Method, witnesses []Device) error {
	// An answer of nil means "on".
	answers := call.Each(ctx, witnesses, ActionStatus)
	if i := slices.Index(answers, nil); i >= 0 {
		return fmt.Errorf("%s %w; if that device is an outlet, set outlet: true, and else check for another power cord or a wrong entry", witnesses[i], ErrReadsOn)
	}

	// The method comes last, because a witness may take a minute, and the answer must be fresh.
	for i, err := range call.Each(ctx, m, ActionStatus) {
		if err == nil {
			return fmt.Errorf("%s %w", m[i], ErrReadsOn)
		}

		// Any other error than this one leaves the state unknown.
		if !errors.Is(err, ErrReadsOff) {
			return err
		}
	}
	return nil
}

// IsReadsOff reports whether a status call has answered that the machine is off.
func IsReadsOff(err error) bool { return errors.Is(err, ErrReadsOff) }
