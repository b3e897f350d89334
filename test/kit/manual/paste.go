package manual

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// Status is the command that a user repeats.
const Status = "kubectl ha-sidecar status -A"

// RunDrill begins the command that proves a failover.
const RunDrill = "kubectl ha-sidecar drill --run"

// CtrlC is the key that interrupts a command.
const CtrlC = "\x03"

// question ends the screen of a command that waits for an answer.
const question = "[y/N] "

// askAgainAfter is how long a user waits before repeating Status.
const askAgainAfter = 2 * time.Second

var (
	nextLine     = regexp.MustCompile(`(?m)^Next: (.*)\n*\z`)
	requestToCut = regexp.MustCompile(`Now cut machine (\S+),`)
)

// Paster is a user without a checkout, who sits at a terminal, answers yes, and does nothing but paste each Next: line.
type Paster struct {
	// Home is the working directory.
	Home string
	// ByHand is called with each screen before its Next: line is pasted. It does what no command can, such as filling in
	// passwords. It may be nil.
	ByHand func(screen string) error
	// InGit is called with the changes of each step that is an edit, as status -o json has them. It may be nil.
	InGit func(changes string) error
	// BeforeAnswer is called while a test waits for the answer to its question. It may be nil.
	BeforeAnswer func(screen string)
	// Commands has what was pasted, apart from Status.
	Commands []string

	env  []string
	logf func(format string, args ...any)
}

// NewPaster installs kubectl, Helm and the plugin below home, which must be empty.
func NewPaster(r *rig.Rig, home string, logf func(format string, args ...any)) (*Paster, error) {
	bin := filepath.Join(home, "bin")
	if err := os.Mkdir(bin, 0o755); err != nil {
		return nil, err
	}

	for name, command := range map[string][]string{"kubectl": {"localcluster", "kubectl"}, "helm": {"helm"}, rig.Plugin: {rig.Plugin}} {
		program, err := rig.Program(command[0])
		if err != nil {
			return nil, err
		}
		wrapper := fmt.Sprintf("#!/bin/sh\nexec %q %s \"$@\"\n", program, strings.Join(command[1:], " "))
		if err := os.WriteFile(filepath.Join(bin, name), []byte(wrapper), 0o755); err != nil {
			return nil, err
		}
	}

	env := []string{"HOME=" + home, "TMPDIR=" + home, "SHELL=/bin/sh", "PATH=" + bin + ":/usr/bin:/bin", "KUBECONFIG=" + r.Cluster.Kubeconfig()}
	return &Paster{Home: home, env: env, logf: logf}, nil
}

// Export sets a variable for all further commands.
func (p *Paster) Export(name, value string) { p.env = append(p.env, name+"="+value) }

// Run runs a command line on a terminal, and returns its screen.
func (p *Paster) Run(ctx context.Context, line string) rig.Screen {
	// Only a command that asks gets an answer, which the terminal would echo.
	return p.run(ctx, line, &terminal{beforeAnswer: p.BeforeAnswer}, strings.Contains(line, " test"))
}

// Drill runs a command line with drill --run. Once that names a machine, Drill calls act, which may cut it or press keys.
func (p *Paster) Drill(ctx context.Context, line string, act func(machine string, keys io.Writer) error) (rig.Screen, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var err error
	screen := &terminal{}
	screen.atRequestToCut = func(machine string) {
		if err = act(machine, screen.keys); err != nil {
			cancel()
		}
	}

	shown := p.run(ctx, line, screen, true)
	return shown, err
}

func (p *Paster) run(ctx context.Context, line string, screen *terminal, hasKeys bool) rig.Screen {
	// script gives the command a terminal.
	cmd := exec.CommandContext(ctx, "script", "--quiet", "--return", "--command", line, os.DevNull)
	cmd.Dir = p.Home
	cmd.Env = p.env
	cmd.Stdout, cmd.Stderr = screen, screen

	var err error
	if hasKeys {
		screen.keys, err = cmd.StdinPipe()
	}
	if err == nil {
		err = cmd.Run()
	}
	if cmd.ProcessState == nil {
		return rig.Screen{Text: err.Error(), ExitCode: -1}
	}
	return rig.Screen{Text: screen.text.String(), ExitCode: cmd.ProcessState.ExitCode()}
}

// terminal collects the output of a command, and answers its question once that shows.
type terminal struct {
	text strings.Builder
	// keys is nil for a command that has no input.
	keys         io.Writer
	beforeAnswer func(screen string)
	// atRequestToCut is called once, and nil afterwards.
	atRequestToCut func(machine string)
}

func (t *terminal) Write(output []byte) (int, error) {
	t.text.WriteString(strings.ReplaceAll(string(output), "\r", ""))
	if t.atRequestToCut != nil {
		if match := requestToCut.FindStringSubmatch(t.text.String()); match != nil {
			t.atRequestToCut(match[1])
			t.atRequestToCut = nil
		}
	}

	if t.keys == nil || !strings.HasSuffix(t.text.String(), question) {
		return len(output), nil
	}

	if t.beforeAnswer != nil {
		t.beforeAnswer(t.text.String())
	}
	_, err := io.WriteString(t.keys, "y\n")
	return len(output), err
}

// NextOf returns the command in the Next: line that ends a screen, or "".
func NextOf(screen rig.Screen) string {
	if match := nextLine.FindStringSubmatch(screen.Text); match != nil {
		return match[1]
	}
	return ""
}

// Follow runs a command line, and then each Next: line, until Status exits with 0 and has none, or proposes the drill,
// for which a machine has to be cut. After a command without such a line, the user asks Status again.
func (p *Paster) Follow(ctx context.Context, line string) error {
	for last := ""; ; {
		screen := p.Run(ctx, line)
		if screen.Text != last {
			p.logf("$ %s\n%s", line, screen.Text)
		}
		last = screen.Text

		next := NextOf(screen)
		if line != Status {
			p.Commands = append(p.Commands, line)
		}

		switch {
		case ctx.Err() != nil:
			return fmt.Errorf("the Next: lines lead to no end: %w", context.Cause(ctx))
		case line == Status && screen.ExitCode == 0 && strings.HasPrefix(next, RunDrill):
			return nil
		case next != "":
		case line == Status && screen.ExitCode == 0:
			return nil
		case line != Status && screen.ExitCode != 0:
			return fmt.Errorf("%s has failed with code %d, and names no next step", line, screen.ExitCode)
		default:
			next = Status
		}

		if p.ByHand != nil {
			if err := p.ByHand(screen.Text); err != nil {
				return err
			}
		}
		if next == line {
			if err := p.makeEdit(ctx); err != nil {
				return err
			}
			rig.Pause(ctx, askAgainAfter)
		}
		line = next
	}
}

// makeEdit calls InGit if the next step is an edit.
func (p *Paster) makeEdit(ctx context.Context) error {
	if p.InGit == nil {
		return nil
	}

	// While no leader answers, the output may be only an error.
	var s status.Status
	if json.Unmarshal([]byte(p.Run(ctx, Status+" -o json 2>/dev/null").Text), &s) == nil && s.Next.Edit != "" {
		return p.InGit(s.Next.Edit)
	}
	return nil
}
