package power

import (
	"errors"
	"os/exec"
	"syscall"
)

// runWithChildren runs an agent that ends with this process, and then ends the programs that it has left
// behind, which could still send a command.
func runWithChildren(cmd *exec.Cmd) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }

	err := cmd.Run()
	if cmd.Process == nil {
		return err
	}

	_ = cmd.Cancel() // it fails if none is left
	// In a container this is process 1, which inherits them.
	for {
		if _, waitErr := syscall.Wait4(-cmd.Process.Pid, nil, 0, nil); waitErr != nil && !errors.Is(waitErr, syscall.EINTR) {
			return err
		}
	}
}
