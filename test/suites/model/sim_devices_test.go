package model

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

// A machine n0 has a BMC with the plug "n0", and a cord in the outlet "pdu-n0". A second cord is in "pdu2-n0".
const (
	// oneDevice is a power file with the BMC of each node. The program sh is never run.
	oneDevice = `devices:
- {providerID: "test://{{id}}", agent: sh, parameters: {plug: "{{id}}"}}
`
	// twoDevices adds the first outlet.
	twoDevices = oneDevice + `- {providerID: "test://{{id}}", agent: sh, outlet: true, parameters: {plug: "pdu-{{id}}"}}
`
)

// revokedSecret ends a token that no platform accepts.
const revokedSecret = "Revoked7x"

func nodeOfPlug(plug string) string { return plug[strings.LastIndex(plug, "-")+1:] }

// action is what an agent is asked for.
type action string

const (
	actionOff    action = "off"
	actionOn     action = "on"
	actionStatus action = "status"
)

// deviceFunc is a power device. Its agent prints the error, and exits with 1.
type deviceFunc func(ctx context.Context, a action) error

var (
	errNoAnswer = errors.New("no answer")
	// errReadsOff makes the agent exit with 2, and errUnknownParameter with 0.
	errReadsOff         = errors.New("the machine is off")
	errUnknownParameter = errors.New("parse error: Ignoring unknown option")
)

// runAgent is the program of every agent. A device does not notice that the agent is killed.
func (r *replica) runAgent(ctx context.Context, program, input string) (exitCode int, output string) {
	const killed = -1
	if ctx.Err() != nil {
		return killed, ""
	}
	parameters := map[string]string{}
	for line := range strings.SplitSeq(input, "\n") {
		name, value, _ := strings.Cut(line, "=")
		parameters[name] = value
	}
	var refusesAfter time.Duration
	r.w.do(func() { refusesAfter = r.w.refusesLoginsAfter })
	if refusesAfter > 0 || strings.HasSuffix(parameters["token"], revokedSecret) {
		r.w.do(func() { r.w.failedLogins = append(r.w.failedLogins, time.Now()) })
		if pause(ctx, refusesAfter) != nil {
			return killed, ""
		}
		return 1, agentspec.Report{Refused: true}.String() + "the token is refused"
	}
	r.w.do(func() { r.w.logins++ })
	deadline, _ := ctx.Deadline()
	plug, a, timeout := parameters["plug"], parameters["action"], time.Until(deadline)
	_, builtIn := agentspec.Lookup(program)
	if builtIn {
		if id, err := strconv.Atoi(plug); err == nil { // the platform numbers its machines from 100
			plug = "n" + strconv.Itoa(id-100)
		}
		defer r.w.countRequests(a, time.Now())
	}
	result := make(chan error, 1)
	go func() {
		result <- r.send(operation{r, a, plug, func() error { return r.w.callDevice(plug, action(a), timeout) }})
	}()
	select {
	case <-ctx.Done():
		return killed, errNoAnswer.Error()
	case err := <-result:
		if builtIn {
			return r.w.exitOfBuiltIn(plug, err)
		}
		return exitOf(err)
	}
}

func (w *world) countRequests(action string, start time.Time) {
	w.do(func() {
		w.requests = append(w.requests, slices.Repeat([]time.Time{time.Now()}, agentspec.MaxRequests(action, time.Since(start)))...)
	})
}

func (w *world) exitOfBuiltIn(name string, err error) (exitCode int, output string) {
	exitCode, output = exitOf(err)
	var report agentspec.Report
	if !errors.Is(err, errNoAnswer) {
		w.do(func() { report = w.machine(name).report })
	}
	report.Off = errors.Is(err, errReadsOff)
	return exitCode, report.String() + output
}

func exitOf(err error) (exitCode int, output string) {
	switch {
	case err == nil:
		return 0, ""
	case errors.Is(err, errUnknownParameter):
		return 0, err.Error()
	case errors.Is(err, errReadsOff):
		return 2, ""
	}
	return 1, err.Error()
}

func (w *world) callDevice(plug string, a action, timeout time.Duration) error {
	if a == agentspec.ActionIdentify {
		return nil
	}
	var device deviceFunc
	w.do(func() {
		w.logf("call %s %s", a, plug)
		w.calls, device = append(w.calls, string(a)+" "+plug), w.devices[plug]
	})
	if device == nil {
		device = w.wiredTo(plug)
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if a == actionOff {
		return w.recordOff(nodeOfPlug(plug), func() error { return device(ctx, a) })
	}
	return device(ctx, a)
}

// recordOff keeps unconfirmedOffs up to date around a call of "off".
func (w *world) recordOff(node string, call func() error) error {
	w.do(func() { w.unconfirmedOffs[node] = max(w.unconfirmedOffs[node], offIsUnderWay) })
	err := call()

	w.do(func() {
		if err == nil {
			delete(w.unconfirmedOffs, node)
		} else {
			w.unconfirmedOffs[node] = offHasFailed
		}
	})
	return err
}

// wiredTo is the working device of a plug. It takes a second for each call, and the world's fenceTakes for "off".
func (w *world) wiredTo(plug string) deviceFunc {
	return func(ctx context.Context, a action) error {
		err := pause(ctx, time.Second)
		if err == nil && a == actionOff && plug == nodeOfPlug(plug) {
			err = w.awaitFence(ctx, func() time.Duration { return w.advancePowerOff(w.machine(plug)) })
		}

		w.do(func() {
			switch m := w.machine(nodeOfPlug(plug)); {
			case err != nil:
			case plug == m.name:
				err = w.callBMC(m, a)
			default:
				err = w.callOutlet(m, plug, a)
			}
		})
		return err
	}
}

// advancePowerOff returns how long a BMC has yet to work on "off".
func (w *world) advancePowerOff(m *machine) time.Duration {
	return w.advanceFence(fenceTarget{m, itsPower}, !m.on, func() {
		if m.on && m.hasPower() {
			w.powerOff(m)
		}
	})
}

func (m *machine) hasPower() bool { return len(m.deadOutlets) < m.cords }

// callBMC needs power on a cord.
func (w *world) callBMC(m *machine, a action) error {
	switch {
	case !m.hasPower():
		return errNoAnswer
	case a == actionOff:
		w.powerOff(m)
	case a == actionOn && m.report.Destroyed:
		return errors.New("the machine is destroyed")
	case a == actionOn:
		w.boot(m)
	case !m.on:
		m.readOffAt = time.Now()
		return errReadsOff
	}
	m.readOffAt = time.Time{}
	return nil
}

// callOutlet knows only the outlet's own state. A machine starts when its power returns.
func (w *world) callOutlet(m *machine, plug string, a action) error {
	switch {
	case a == actionOff:
		if m.deadOutlets.Insert(plug); !m.hasPower() {
			w.powerOff(m)
		}
	case a == actionOn:
		if !m.hasPower() {
			w.boot(m)
		}
		m.deadOutlets.Delete(plug)
	case m.deadOutlets.Has(plug):
		return errReadsOff
	}
	return nil
}

// hangs is a device that does not answer.
func hangs(ctx context.Context, _ action) error {
	<-ctx.Done()
	return errNoAnswer
}

// refuses is a device that fails at once.
func refuses(context.Context, action) error { return errNoAnswer }

// pretends is a device that switches nothing, and reports what it was told last.
func pretends() deviceFunc {
	var status error
	return func(_ context.Context, a action) error {
		switch a {
		case actionOff:
			status = errReadsOff
		case actionOn:
			status = nil
		default:
			return status
		}
		return nil
	}
}

// failsOnce fails the first call of an action.
func failsOnce(failing action, d deviceFunc) deviceFunc {
	failed := false
	return func(ctx context.Context, a action) error {
		if a == failing && !failed {
			failed = true
			return errNoAnswer
		}
		return d(ctx, a)
	}
}

func readsOff(context.Context, action) error { return errReadsOff }
