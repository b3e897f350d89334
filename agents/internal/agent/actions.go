package agent

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

const (
	// rereadTimeout keeps one lost answer from using up the whole call.
	rereadTimeout = 15 * time.Second
	// rightTimeout is short, because a machine is identified before each "off".
	rightTimeout = 10 * time.Second
)

// call is one action on a machine.
type call struct {
	machine Machine
	log     *logger
	// reading is the latest.
	reading Reading
	// accepted is true once the platform has accepted the request to switch.
	accepted bool
	// pause is that of the last wait.
	pause time.Duration
}

type action func(*call, context.Context) (agentspec.Report, error)

var actions = map[string]action{
	agentspec.ActionStatus:   (*call).status,
	agentspec.ActionIdentify: (*call).identify,
	agentspec.ActionOff:      (*call).off,
	agentspec.ActionOn:       (*call).on,
}

func (c *call) isOff() bool { return c.reading.State == Off || c.reading.State == Destroyed }

func (c *call) isOn() bool { return c.reading.State == On }

func (c *call) status(context.Context) (none agentspec.Report, _ error) {
	if !c.isOn() && !c.isOff() {
		return none, fmt.Errorf("the machine is neither on nor off: it is %s", c.reading.Words)
	}
	return agentspec.Report{Off: c.isOff()}, nil
}

func (c *call) identify(ctx context.Context) (agentspec.Report, error) {
	ctx, cancel := context.WithTimeout(ctx, rightTimeout)
	defer cancel()
	report := c.machine.Identity()
	if right, remedy, err := c.machine.MaySwitch(ctx); err != nil {
		c.log.printf("warning: checking the right to switch: %v", err)
	} else {
		report.MaySwitch, report.Remedy = right, remedy
	}
	return report, nil
}

func (c *call) off(ctx context.Context) (none agentspec.Report, err error) {
	for !c.isOff() {
		switch {
		case c.reading.State == Hibernated:
			return none, fmt.Errorf("the machine is %s, and would resume at its next start; resume it, or discard its saved memory", c.reading.Words)
		case c.accepted:
			err = c.wait(ctx)
		default:
			err = c.request(ctx, c.machine.SwitchOff, c.isOff)
		}
		if err != nil {
			return none, fmt.Errorf("switching the machine off: %w", err)
		}
	}
	return none, nil
}

func (c *call) on(ctx context.Context) (none agentspec.Report, err error) {
	for !c.isOn() {
		switch state := c.reading.State; {
		case state == Destroyed:
			return none, fmt.Errorf("the machine is %s, and cannot be started", c.reading.Words)
		case state == Suspended, state == Hibernated:
			return none, fmt.Errorf("the machine is %s, and is not started, because it would resume with its old mounts", c.reading.Words)
		case c.accepted, state == Changing:
			err = c.wait(ctx)
		default:
			err = c.request(ctx, c.machine.SwitchOn, c.isOn)
		}
		if err != nil {
			return none, fmt.Errorf("switching the machine on: %w", err)
		}
	}
	return none, nil
}

// request does not fail for a machine that is switched, or is being switched, by another client.
func (c *call) request(ctx context.Context, send func(context.Context) error, done func() bool) error {
	err := send(ctx)
	if errors.Is(err, ErrRefused) {
		return err
	}
	c.accepted = err == nil
	c.reread(ctx)
	switch {
	case c.accepted, done():
		return nil
	case c.reading.State == Changing:
		c.log.printf("retrying: %v", err)
		return c.awaitChange(ctx)
	}
	return fmt.Errorf("it is %s: %w", c.reading.Words, err)
}

// awaitChange spares the platform a request that it would refuse again.
func (c *call) awaitChange(ctx context.Context) error {
	for before := c.reading; c.reading == before; {
		if err := c.wait(ctx); err != nil {
			return err
		}
	}
	return nil
}

// wait prints the state first, because the caller kills an agent at its timeout.
func (c *call) wait(ctx context.Context) error {
	c.log.printf("waiting: the machine is %s", c.reading.Words)
	c.pause = min(max(2*c.pause, agentspec.PollMin), agentspec.PollMax)
	if err := Sleep(ctx, c.pause); err != nil {
		return fmt.Errorf("it is still %s: %w", c.reading.Words, err)
	}
	c.reread(ctx)
	return nil
}

// reread keeps the last reading after an error: a BMC may not answer while it switches.
func (c *call) reread(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, rereadTimeout)
	defer cancel()
	if reading, err := c.machine.Read(ctx); err != nil {
		c.log.printf("warning: %v", err)
	} else {
		c.reading = reading
	}
}

// Sleep fails if the context ends first.
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}
