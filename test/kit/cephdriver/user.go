package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"
)

// user is a Ceph user, as the secrets of a request give it. The driver has no key of its own.
type user map[string]string

// command returns a command that connects to Ceph as the user. The key is no argument, because errors quote those.
func (u user) command(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = append(os.Environ(), "CEPH_ARGS=--keyring=/dev/null --id="+u["userID"]+" --key="+u["userKey"])
	return cmd
}

// run returns the output of a program. As in ceph-csi, the work goes on if the caller gives up.
func (u user) run(ctx context.Context, program string, args ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Minute)
	defer cancel()
	var stderr strings.Builder
	cmd := u.command(ctx, program, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("running %s %s: %w: %s", program, strings.Join(args, " "), err, stderr.String())
	}
	return out, nil
}

// do is run without the output.
func (u user) do(ctx context.Context, program string, args ...string) error {
	_, err := u.run(ctx, program, args...)
	return err
}
