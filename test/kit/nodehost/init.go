package nodehost

import (
	"context"
	"errors"
	"fmt"
	"net/rpc"
	"os"
	"os/exec"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/ha-sidecar/ha-sidecar/test/kit/guestos"
	"github.com/ha-sidecar/ha-sidecar/test/kit/process"
	"github.com/ha-sidecar/ha-sidecar/test/kit/qemu"
)

const (
	systemd       = "/usr/lib/systemd/systemd"
	unit          = "nodehost.service"
	serveArgument = "serve"
	serveCommand  = qemu.InitPath + " " + serveArgument
)

// Init runs twice in the guest. As its first process, it sets the machine up and becomes systemd. As systemd's service,
// it answers the calls of Host until that hangs up.
func Init(ctx context.Context, args []string) error {
	s := &guestos.Script{Ctx: ctx, Name: "boot"}
	if len(args) == 0 || args[0] != serveArgument {
		return becomeSystemd(s)
	}

	server := rpc.NewServer()
	s.Check(server.RegisterName("programs", &programs{ctx: ctx}))
	s.ServeHost(server)
	return s.Err
}

func becomeSystemd(s *guestos.Script) error {
	s.Boot()
	s.Mount(systemShare.tag, s.Mkdir("/usr"), "9p", unix.MS_RDONLY, systemShare.mountOptions())
	s.Symlink("usr/bin", "/bin")
	s.Symlink("usr/sbin", "/sbin")

	// A node calls pivot_root, which refuses to leave the initramfs itself, but not a bind mount of it.
	s.Mount("", "/", "", unix.MS_PRIVATE|unix.MS_REC, "")
	s.Mount("/", s.Mkdir("/sysroot"), "", unix.MS_BIND|unix.MS_REC, "")
	if s.Err != nil {
		return s.Err
	}
	if err := errors.Join(unix.Chdir("/sysroot"), unix.Mount(".", "/", "", unix.MS_MOVE, ""), unix.Chroot(".")); err != nil {
		return fmt.Errorf("changing the root: %w", err)
	}

	return fmt.Errorf("running systemd: %w", syscall.Exec(systemd, []string{systemd, "--unit=" + unit, "--log-target=console"}, nil))
}

// programs runs programs for Host.
type programs struct {
	ctx context.Context
	// node is "localcluster node boot". Host calls the methods that read it only after StartNode has returned.
	node *process.Process
}

// Run runs a command, and returns its output.
func (p *programs) Run(command []string, output *string) error {
	var stderr strings.Builder
	cmd := exec.CommandContext(p.ctx, command[0], command[1:]...)
	cmd.Stderr = &stderr

	out, err := cmd.Output()
	if err != nil {
		return fmt.Errorf("running %s: %w: %s%s", cmd, err, out, &stderr)
	}
	*output = string(out)
	return nil
}

// StartNode starts the node, which logs to the console.
func (p *programs) StartNode(command []string, _ *bool) (err error) {
	p.node, err = process.Start(process.Config{Path: command[0], Args: command[1:], Log: os.Stdout})
	return err
}

// SignalNode asks the node to power off.
func (p *programs) SignalNode(bool, *bool) error { return p.node.Signal(syscall.SIGTERM) }

// AwaitNode returns when the node has ended.
func (p *programs) AwaitNode(bool, *bool) error {
	<-p.node.Done()
	if code := p.node.ExitCode(); code != 0 {
		return fmt.Errorf("localcluster has ended with %d: %s", code, p.node.Tail())
	}
	return nil
}
