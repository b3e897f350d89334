package power

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

// script returns a device whose agent is a shell script, which runs in the returned directory.
func script(t *testing.T, body string) (d Device, dir string) {
	t.Helper()
	dir = t.TempDir()
	d = Device{agent: filepath.Join(dir, "agent"), timeout: time.Minute, Parameters: map[string]string{"ip": "10.0.0.11", "password": canary}}
	check(os.WriteFile(d.agent, []byte("#!/bin/sh\ncd \"${0%/*}\"\n"+body), 0o700))
	return d, dir
}

func TestAgentGetsItsParametersOnStdinAlone(t *testing.T) {
	d, dir := script(t, `cat >stdin; { echo "$# arguments"; env; cat /proc/$$/cmdline; } >elsewhere`)
	check(RunAgent(t.Context(), d, ActionOff))
	if got, want := string(must(os.ReadFile(filepath.Join(dir, "stdin")))), "ip=10.0.0.11\npassword="+canary+"\naction=off\n"; got != want {
		t.Errorf("stdin %q, want %q", got, want)
	}
	if got := string(must(os.ReadFile(filepath.Join(dir, "elsewhere")))); !strings.HasPrefix(got, "0 arguments\n") || strings.Contains(got, canary) {
		t.Error("the agent has arguments, or the password in its environment")
	}
}

func TestAnswersOfAnAgent(t *testing.T) {
	const unknown = `echo "Parse error: Ignoring unknown option 'x=1'" >&2; `
	for _, tc := range []struct {
		body   string
		action Action
		want   string
	}{
		{"echo Success", ActionOff, ""},
		{"exit 0", ActionStatus, ""},
		{"exit 2", ActionStatus, ErrReadsOff.Error()},
		{"exit 2", ActionOff, "agent off: exit status 2"},
		{"exit 2", ActionOn, "agent on: exit status 2"},
		{"echo warning; echo Cannot reach 10.0.0.11 >&2; exit 1", ActionStatus, `agent status: exit status 1, and printed "warning Cannot reach 10.0.0.11"`},
		{"kill -9 $$", ActionOff, "agent off: signal: killed"},
		{unknown + "exit 0", ActionOff, "agent off: " + ErrUnknownParameter.Error()},
		{unknown + "exit 2", ActionStatus, "agent status: " + ErrUnknownParameter.Error()},
	} {
		d, _ := script(t, tc.body)
		if err := RunAgent(t.Context(), d, tc.action); (err == nil) != (tc.want == "") || err != nil && !strings.HasPrefix(err.Error(), tc.want) {
			t.Errorf("%s for %s: error %v, want %q", tc.body, tc.action, err, tc.want)
		}
	}
	if err := RunAgent(t.Context(), Device{agent: filepath.Join(t.TempDir(), "gone"), timeout: time.Minute}, ActionStatus); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("error %v for an agent that is gone", err)
	}
}

// The child holds a FIFO open, whose end shows that the child has ended.
func TestNoChildOutlivesACall(t *testing.T) {
	for name, tc := range map[string]struct {
		last    string
		timeout time.Duration
		cancel  bool
		want    error
	}{
		"the agent hangs":   {last: "wait", timeout: 2 * time.Second, want: context.DeadlineExceeded},
		"the context ends":  {last: "wait", timeout: time.Minute, cancel: true, want: context.Canceled},
		"the agent returns": {last: "exit 0", timeout: time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			d, dir := script(t, "trap '' TERM HUP; exec 3>fifo; sleep 40 & echo started >&3; "+tc.last)
			d.timeout = tc.timeout
			check(syscall.Mkfifo(filepath.Join(dir, "fifo"), 0o600))
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			result := make(chan error, 1)
			go func() { result <- RunAgent(ctx, d, ActionOff) }()
			fifo := must(os.Open(filepath.Join(dir, "fifo")))
			defer fifo.Close()
			if must(fifo.Read(make([]byte, 100))); tc.cancel {
				cancel()
			}
			if err := <-result; !errors.Is(err, tc.want) {
				t.Errorf("error %v, want %v", err, tc.want)
			}
			check(fifo.SetReadDeadline(time.Now().Add(10 * time.Second)))
			if _, err := io.ReadAll(fifo); err != nil {
				t.Errorf("the child still runs: %v", err)
			}
		})
	}
}

func TestEndlessOutputIsBounded(t *testing.T) {
	d, _ := script(t, "yes "+canary+" again")
	d.timeout = 300 * time.Millisecond
	if err := RunAgent(t.Context(), d, ActionOff); !errors.Is(err, context.DeadlineExceeded) || len(err.Error()) > 2*maxQuote {
		t.Errorf("error %v", err)
	}
	var output boundedOutput
	for range 3 {
		must(output.Write(make([]byte, maxOutput-1)))
	}
	if len(output.kept) != maxOutput {
		t.Errorf("%d bytes are kept", len(output.kept))
	}
}

func TestNoErrorShowsAPassword(t *testing.T) {
	for name, tc := range map[string]struct{ parameter, value, body string }{
		"all input":              {"password", canary, "cat"},
		"a misspelt name":        {"pw", canary, "cat >&2"},
		"a short PIN":            {"password", "731", "cat"},
		"only symbols":           {"api_token", "$!%&", "cat"},
		"begins as the username": {"password", "admin" + canary, "cat"},
		"escaped":                {"password", canary + `'s "pass" \1`, `sed 's/[^A-Za-z0-9]/\\&/g'`},
		"in a URL":               {"password", "a b@" + canary, `sed 's/ /%20/; s/@/%40/'`},
		"cut by the quote":       {"password", canary, "printf " + canary + "; printf %395s | tr ' ' x"},
		"cut by the limit":       {"password", canary, "printf '%65530s\\n'; echo " + canary},
	} {
		d, _ := script(t, tc.body+"; exit 1")
		d.Parameters = map[string]string{"username": "admin", tc.parameter: tc.value}
		err := RunAgent(t.Context(), d, ActionOff)
		for _, part := range []string{tc.value, canary[:4], canary[4:]} {
			if err == nil || strings.Contains(err.Error(), part) {
				t.Errorf("%s: error %v, want one without %q", name, err, part)
			}
		}
	}
}

func TestCrashOfABuiltInAgentIsNotOff(t *testing.T) {
	for body, off := range map[string]bool{`[ "$*" = redfish ] && echo 'report: {"off":true}'`: true, "echo panic": false} {
		d, dir := script(t, body+"; exit 2")
		check(os.Rename(d.agent, filepath.Join(dir, agentspec.Program)))
		t.Setenv("PATH", dir)
		d.Platform = findPlatform(agentspec.Redfish)
		if err := RunAgent(t.Context(), d, ActionStatus); IsReadsOff(err) != off {
			t.Errorf("%s: error %v", body, err)
		}
	}
}
