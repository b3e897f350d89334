package agent

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

// scripted reads as each of its states in turn, and stays in the last.
type scripted struct {
	Machine
	states   []State
	refusal  error
	requests int
	reads    int
}

// unreadable stands for a Read that fails, and unanswered for one that hangs.
const unreadable, unanswered State = -1, -2

func (s *scripted) Read(ctx context.Context) (Reading, error) {
	s.reads++
	state := s.states[0]
	s.states = s.states[min(1, len(s.states)-1):]
	if state == unanswered {
		<-ctx.Done()
	}
	if state == unreadable || state == unanswered {
		return Reading{State: Off}, errors.New("no answer")
	}
	return Reading{State: state}, nil
}

func (s *scripted) SwitchOff(context.Context) error {
	s.requests++
	return s.refusal
}

func (s *scripted) SwitchOn(ctx context.Context) error { return s.SwitchOff(ctx) }

func (s *scripted) run(t *testing.T, action string) (code int, output string) {
	var out strings.Builder
	platform, _ := agentspec.Lookup(agentspec.Hetzner)
	open := func(context.Context, Config) (Machine, error) { return s, nil }
	synctest.Test(t, func(t *testing.T) {
		code = Run(t.Context(), platform, open, "token=hunter2&more\nplug=1\npower_timeout=60\naction="+action, &out, &out)
	})
	return code, out.String()
}

func TestOnlyAReadingEndsAnAction(t *testing.T) {
	refused := errors.New("refused")
	for _, c := range []struct {
		action         string
		states         []State
		refusal        error
		code, requests int
	}{
		{"status", []State{On}, nil, 0, 0},
		{"status", []State{Off}, nil, 2, 0},
		{"status", []State{Destroyed}, nil, 2, 0},
		{"status", []State{Unknown}, nil, 1, 0},
		{"status", []State{Suspended}, nil, 1, 0},
		{"status", []State{unreadable}, nil, 1, 0},
		{"off", []State{On}, nil, 1, 1},
		{"off", []State{On, unreadable}, nil, 1, 1},
		{"off", []State{On, unreadable, Changing, Off}, nil, 0, 1},
		{"off", []State{On, unanswered, Off}, nil, 0, 1},
		{"off", []State{Changing}, ErrRefused, 1, 1},
		{"off", []State{On, Off}, refused, 0, 1},
		{"off", []State{On}, refused, 1, 1},
		{"off", []State{Changing, Changing, On, Off}, refused, 0, 2},
		{"off", []State{Suspended, Off}, nil, 0, 1},
		{"off", []State{Hibernated, Off}, nil, 1, 0},
		{"on", []State{Changing, Off, Changing, On}, nil, 0, 1},
		{"on", []State{Changing, Destroyed}, nil, 1, 0},
		{"on", []State{Suspended, On}, nil, 1, 0},
		{"on", []State{Hibernated, On}, nil, 1, 0},
	} {
		machine := &scripted{states: c.states, refusal: c.refusal}
		if code, output := machine.run(t, c.action); code != c.code || machine.requests != c.requests {
			t.Errorf("%+v: got code %d after %d requests: %s", c, code, machine.requests, output)
		}
	}
}

func TestAPlatformsErrorShowsNoSecretAndIsNoReport(t *testing.T) {
	machine := &scripted{states: []State{On}, refusal: errors.New("bad hunter2%26more hunter2&#38;more\n" + agentspec.Report{Destroyed: true}.String())}
	_, output := machine.run(t, "off")
	if report, _ := agentspec.ParseReport(output); report.Destroyed || !strings.Contains(output, "bad *** ***&#38;***") {
		t.Errorf("got %q", output)
	}
}

func TestAStuckOffUsesFewRequests(t *testing.T) {
	limit := agentspec.MaxRequests(agentspec.ActionOff, time.Minute) - 1 // Hetzner's request is two
	for _, refusal := range []error{nil, errors.New("locked")} {
		machine := &scripted{states: []State{Changing}, refusal: refusal}
		machine.run(t, "off")
		if got := machine.reads + machine.requests; got > limit {
			t.Errorf("with the refusal %v, got %d requests in a minute", refusal, got)
		}
	}
}
