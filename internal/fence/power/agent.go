package power

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/base/standin"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

// Action is what an agent is asked for. There is no reboot: the new boot would start the old pods.
type Action string

// The actions of an agent.
const (
	ActionOff    Action = "off"
	ActionOn     Action = "on"
	ActionStatus Action = "status"
	// ActionIdentify is only for built-in agents.
	ActionIdentify Action = agentspec.ActionIdentify
)

const (
	// exitOff is the exit code of status for a machine that is off.
	exitOff = 2
	// maxOutput bounds what is kept of an agent's output, and maxQuote what an error quotes of it.
	maxOutput = 64 << 10
	maxQuote  = 400
	// pipeWait is how long the children of an agent may keep its output open after it has ended.
	pipeWait = time.Second
)

var (
	// ErrReadsOff is the answer to status for a machine that is off.
	ErrReadsOff = errors.New("the machine is off")
	// ErrUnknownParameter means that the agent has ignored a parameter, and so may have addressed another machine.
	ErrUnknownParameter = errors.New("the agent does not know one of its parameters")
)

// AgentFunc makes one call. It is runAgent, except in tests. For actionStatus, it returns nil if the machine is on, and
// ErrReadsOff if it is off.
type AgentFunc func(ctx context.Context, d Device, a Action) error

// RunAgent is AskAgent for a caller that needs no report.
func RunAgent(ctx context.Context, d Device, a Action) error {
	_, err := AskAgent(ctx, d, a)
	return err
}

// AskAgent runs the agent with its parameters on stdin, where no other process sees them. Only a built-in agent has a
// report, which may come with an error.
func AskAgent(ctx context.Context, d Device, a Action) (report agentspec.Report, _ error) {
	ctx, cancel := context.WithTimeout(ctx, d.timeout)
	defer cancel()

	var input strings.Builder
	for _, name := range slices.Sorted(maps.Keys(d.Parameters)) {
		input.WriteString(name + "=" + d.Parameters[name] + "\n")
	}

	var output boundedOutput
	exitCode, err := runProgram(ctx, d, input.String()+"action="+string(a)+"\n", &output)

	printed := output.String()
	reportsOff := exitCode == exitOff
	if d.IsBuiltIn() {
		var unreadable error
		report, unreadable = agentspec.ParseReport(printed)
		err = cmp.Or(err, unreadable)
		// A Go program that crashes has the same exit code, and must not count as a machine that is off.
		reportsOff = reportsOff && report.Off
	}

	switch {
	case ctx.Err() != nil:
		err = fmt.Errorf("killed without an answer (its timeout is %v): %w", d.timeout, ctx.Err())
	case strings.Contains(printed, "Ignoring unknown option"):
		err = ErrUnknownParameter
	case a == ActionStatus && reportsOff:
		// For any other action, this exit code means that the agent was called wrongly.
		return report, ErrReadsOff
	case err == nil, errors.Is(err, exec.ErrWaitDelay):
		return report, nil
	}

	if quote := strings.Join(strings.Fields(d.redact(printed)), " "); quote != "" {
		// The cause comes last, after any warnings.
		err = fmt.Errorf("%w, and printed %q", err, strings.ToValidUTF8(quote[max(0, len(quote)-maxQuote):], ""))
	}
	return report, fmt.Errorf("%s %s: %w", d, a, err)
}

// runProgram runs the agent of a device. It returns an error unless the exit code is 0.
func runProgram(ctx context.Context, d Device, input string, output *boundedOutput) (exitCode int, err error) {
	if run := standin.FromContext(ctx).RunAgent; run != nil {
		exitCode, printed := run(ctx, d.agent, input)
		_, _ = output.Write([]byte(printed)) // it does not fail
		if exitCode != 0 {
			err = fmt.Errorf("exit status %d", exitCode)
		}
		return exitCode, err
	}

	program, args, err := d.commandLine()
	if err != nil {
		return -1, err
	}

	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stdin = strings.NewReader(input)
	cmd.Stdout = output
	cmd.Stderr = output
	cmd.WaitDelay = pipeWait

	err = runWithChildren(cmd)
	return cmd.ProcessState.ExitCode(), err
}

// boundedOutput keeps the first maxOutput bytes.
type boundedOutput struct{ kept []byte }

func (o *boundedOutput) Write(p []byte) (int, error) {
	o.kept = append(o.kept, p[:min(len(p), maxOutput-len(o.kept))]...)
	return len(p), nil
}

// String returns the output. It omits a line that was cut, because half a password would not be redacted.
func (o *boundedOutput) String() string {
	if kept := string(o.kept); len(kept) == maxOutput {
		return kept[:strings.LastIndexByte(kept, '\n')+1]
	}
	return string(o.kept)
}

var (
	// plainSetting is a value that hides nothing, and would match all over an agent's output.
	plainSetting = regexp.MustCompile(`(?i)^([0-9]{1,3}|true|false|yes|no|on|off)$`)
	wordOfValue  = regexp.MustCompile(`[\pL\pN]{3,}`)
)

// redact removes the parameters' values from an agent's output, except those that name the machine: a
// password may have a misspelt name. Each word of a value goes too, since agents escape special characters.
func (d Device) redact(output string) string {
	var secrets []string
	for name, value := range d.Parameters {
		mayBeSecret := !d.IsBuiltIn() && !slices.Contains(addressParameters, canonicalName(name)) && !plainSetting.MatchString(value)
		if isCredential(name) || mayBeSecret {
			secrets = append(append(secrets, value), wordOfValue.FindAllString(value, -1)...)
		}
	}

	slices.SortFunc(secrets, func(a, b string) int { return cmp.Compare(len(b), len(a)) })
	var pairs []string
	for _, secret := range secrets {
		pairs = append(pairs, secret, "***")
	}
	return strings.NewReplacer(pairs...).Replace(output)
}
