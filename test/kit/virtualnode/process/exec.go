package process

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"syscall"
	"time"

	utilexec "k8s.io/utils/exec"

	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/mountns"
)

// Done returns a channel that is closed once the container does not run.
func (r *Runtime) Done(id ID) <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	if p := r.running[id]; p != nil {
		return p.done
	}
	done := make(chan struct{})
	close(done)
	return done
}

// Exec runs cmd in the namespace and the working directory of a container. The command and its
// process group end with ctx and with the container, so that they keep no volume mounted. An exit
// code other than 0 is returned as a utilexec.CodeExitError.
func (r *Runtime) Exec(ctx context.Context, id ID, cmd *exec.Cmd) error {
	container, err := r.startExec(id, cmd)
	if err != nil {
		return fmt.Errorf("starting %s in container %s: %w", cmd.Args[0], id.Name, err)
	}
	pid := cmd.Process.Pid
	handle, err := openPidfd(pid)
	if err == nil {
		exited := make(chan bool, 1)
		go func() { exited <- awaitExit(handle) }()
		select {
		case <-exited:
		case <-container.done:
		case <-ctx.Done():
			err = ctx.Err()
		}
		_ = handle.Close()
	}
	_ = syscall.Kill(-pid, syscall.SIGKILL) // Not reaped yet, so the number is still its own.
	r.mu.Lock()
	delete(r.execs, pid)
	r.mu.Unlock()
	if code, _ := waitChild(cmd)(); err == nil && code != 0 {
		return utilexec.CodeExitError{Err: fmt.Errorf("exit code %d", code), Code: code}
	}
	return err
}

func (r *Runtime) startExec(id ID, cmd *exec.Cmd) (container *proc, err error) {
	r.mu.Lock()
	container = r.running[id]
	r.mu.Unlock()
	if container == nil {
		return nil, errors.New("the container does not run")
	}
	cmd.Env = append(cmd.Env, r.marker(id))
	cmd.Dir = fmt.Sprintf("/proc/%d/cwd", container.pid)
	cmd.WaitDelay = 10 * time.Second // A daemon that has left the group may keep the output open.
	cmd.SysProcAttr = cmp.Or(cmd.SysProcAttr, &syscall.SysProcAttr{})
	cmd.SysProcAttr.Setsid = true
	if mountns.Supported() == nil {
		err = mountns.Enter(container.pid, cmd.Start)
	} else {
		err = cmd.Start()
	}
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.execs[cmd.Process.Pid] = true
	return container, nil
}
