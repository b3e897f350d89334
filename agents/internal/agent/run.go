package agent

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

const logoutTimeout = 3 * time.Second

// Run makes one call, and returns its exit code.
func Run(ctx context.Context, platform agentspec.Platform, open Opener, input string, stdout, stderr io.Writer) (code int) {
	log := &logger{out: stderr}
	defer func() {
		// govmomi panics on an empty answer, and a panic exits with the code for off.
		if cause := recover(); cause != nil {
			log.printf("error: the client has crashed, probably on an unexpected answer: %v", cause)
			code = agentspec.ExitFailed
		}
	}()
	report, err := run(ctx, platform, open, input, log)
	report.Refused = errors.Is(err, ErrRefused)
	if line := report.String(); line != (agentspec.Report{}).String() {
		_, _ = io.WriteString(stdout, line) // a caller that misses it concludes nothing
	}
	switch {
	case err != nil:
		log.printf("error: %v%s", err, adviceFor(err))
		return agentspec.ExitFailed
	case report.Off:
		return agentspec.ExitOff
	}
	return 0
}

func run(ctx context.Context, platform agentspec.Platform, open Opener, input string, log *logger) (none agentspec.Report, _ error) {
	act, values, err := parseInput(input)
	if err != nil {
		return none, err
	}
	if err := platform.Check(values); err != nil {
		return none, err
	}
	log.hideParameters(platform, values)
	if limit, err := time.ParseDuration(values[agentspec.PowerTimeout] + "s"); err == nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, limit)
		defer cancel()
	}
	trust, err := tlsConfig(values)
	if err != nil {
		return none, err
	}
	machine, err := open(ctx, Config{Values: values, TLS: trust, HTTP: newHTTPClient(trust, log)})
	if err != nil {
		return none, err
	}
	defer logout(ctx, machine)
	reading, err := machine.Read(ctx)
	if err != nil {
		return none, err
	}
	c := &call{machine: machine, reading: reading, log: log}
	report, err := act(c, ctx)
	report.Destroyed = c.reading.State == Destroyed
	return report, err
}

func logout(ctx context.Context, machine Machine) {
	if s, ok := machine.(session); ok {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), logoutTimeout)
		defer cancel()
		s.Logout(ctx)
	}
}

// parseInput quotes no line, which may be a password.
func parseInput(input string) (action, map[string]string, error) {
	values := map[string]string{}
	for i, line := range strings.Split(input, "\n") {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		name, value, found := strings.Cut(line, "=")
		if !found || strings.ContainsAny(name, ": ") {
			return nil, nil, fmt.Errorf("line %d of the input is not NAME=VALUE", i+1)
		}
		if _, repeated := values[name]; repeated {
			return nil, nil, fmt.Errorf("line %d of the input repeats a parameter", i+1)
		}
		values[name] = value
	}
	act := actions[values["action"]]
	if act == nil {
		return nil, nil, errors.New("action must be status, identify, off or on")
	}
	delete(values, "action")
	return act, values, nil
}

func adviceFor(err error) string {
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return "; put the server's own certificate into the file that cacert names, or that of its CA if the server's has the entry's address"
	}
	return ""
}
