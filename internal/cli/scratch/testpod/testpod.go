// Package testpod runs in the pods of fence test and of drill. It is apart from those commands, so that ha-sidecar's image does not
// contain the library that drains nodes.
package testpod

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/util/wait"
)

// Command names the version of what the plugin and the image say to each other.
const Command = "test-pod-v1"

// Role is what a pod of the test does.
type Role string

// The roles, which are subcommands of Command.
const (
	Writer Role = "writer"
	Reader Role = "reader"
	Drill  Role = "drill"
)

// Where a pod has its filesystem, and the file or raw device that is written.
const (
	MountPath = "/data"
	DataFile  = MountPath + "/fence-test"
)

const (
	blockSize     = 4096
	writeInterval = 100 * time.Millisecond
	// overtakeAfter is how long a write may hang before the next begins, so that some write does begin behind the fence.
	overtakeAfter = 3 * time.Second
)

// Report has the numbers of the last writes. They begin at 1, and run one at a time unless one hangs.
type Report struct {
	Begun     int64  `json:"begun"`
	Succeeded int64  `json:"succeeded"`
	Failed    int64  `json:"failed"`
	Error     string `json:"error,omitempty"`
}

// NewCommand returns the hidden command that the test's pods run.
func NewCommand() *cobra.Command {
	fence := &cobra.Command{Use: "fence", Hidden: true}
	cmd := &cobra.Command{Use: Command}
	fence.AddCommand(cmd)
	cmd.AddCommand(
		&cobra.Command{Use: string(Writer), Args: cobra.NoArgs, RunE: keepMounted},
		&cobra.Command{Use: "session PID", Args: cobra.ExactArgs(1), RunE: runSession},
		&cobra.Command{Use: string(Reader), Args: cobra.NoArgs, RunE: func(cmd *cobra.Command, _ []string) error {
			return PrintArrived(DataFile, cmd.OutOrStdout())
		}},
		&cobra.Command{Use: string(Drill), Args: cobra.NoArgs, RunE: func(cmd *cobra.Command, _ []string) error {
			return RunDrill(cmd.Context(), DataFile, cmd.OutOrStdout())
		}},
	)
	return fence
}

// keepMounted prints the command that starts a session in its container, and waits.
func keepMounted(cmd *cobra.Command, _ []string) error {
	program, err := os.Executable()
	if err == nil {
		err = json.NewEncoder(cmd.OutOrStdout()).Encode([]string{program, "fence", Command, "session", strconv.Itoa(os.Getpid())})
	}
	if err != nil {
		return fmt.Errorf("printing the session's command: %w", err)
	}
	<-cmd.Context().Done()
	return nil
}

// runSession ends the pod with its input, so that a test that was killed leaves no pod that has opted out of failover.
func runSession(cmd *cobra.Command, args []string) error {
	pid, err := strconv.Atoi(args[0])
	if err != nil || pid <= 0 {
		return fmt.Errorf("%q is not the ID of a process", args[0])
	}
	if err := ServeWrites(cmd.Context(), DataFile, cmd.InOrStdin(), cmd.OutOrStdout()); err != nil {
		return err
	}
	main, err := os.FindProcess(pid)
	if err != nil {
		return fmt.Errorf("finding the pod's process: %w", err)
	}
	return main.Signal(os.Interrupt)
}

// writer overwrites one block, so that a write can arrive without a change of the filesystem's metadata.
type writer struct {
	file *os.File
	mu   sync.Mutex
	last Report
}

// startWriter creates the file, and writes to it until ctx ends.
func startWriter(ctx context.Context, path string) (*writer, error) {
	flags := os.O_WRONLY | os.O_CREATE | os.O_EXCL
	if info, err := os.Stat(path); err == nil && info.Mode()&os.ModeDevice != 0 {
		flags = os.O_WRONLY
	}
	file, err := os.OpenFile(path, flags, 0o644)
	if errors.Is(err, os.ErrPermission) {
		return nil, fmt.Errorf("%w; for a raw device, or if the driver ignores fsGroup, set --run-as-user to the owner of the volume, usually 0", err)
	} else if err != nil {
		return nil, fmt.Errorf("creating the test's file: %w", err)
	}
	if dir, err := os.Open(filepath.Dir(path)); err == nil {
		_, _ = dir.Sync(), dir.Close() // not every filesystem can; the reader notices a lost file
	}

	w := &writer{file: file}
	go func() {
		wait.Until(w.beginNext, writeInterval, ctx.Done())
		_ = file.Close()
	}()
	return w, nil
}

// ServeWrites writes until in ends. It answers each line with a report, also while a write hangs.
func ServeWrites(ctx context.Context, path string, in io.Reader, out io.Writer) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w, err := startWriter(ctx, path)
	if err != nil {
		return err
	}

	for lines := bufio.NewScanner(in); lines.Scan(); {
		if err := json.NewEncoder(out).Encode(w.report()); err != nil {
			return fmt.Errorf("printing a report: %w", err)
		}
	}
	return nil
}

func (w *writer) report() Report { return w.update(func(*Report) {}) }

func (w *writer) update(change func(*Report)) Report {
	w.mu.Lock()
	defer w.mu.Unlock()
	change(&w.last)
	return w.last
}

func (w *writer) beginNext() {
	done := make(chan struct{})
	go func() {
		defer close(done)
		w.writeNext()
	}()
	select {
	case <-done:
	case <-time.After(overtakeAfter):
	}
}

func (w *writer) writeNext() {
	number := w.update(func(r *Report) { r.Begun++ }).Begun
	_, err := w.file.WriteAt(fmt.Appendf(nil, "%-*d", blockSize, number), 0)
	if err == nil {
		err = syncData(w.file)
	}
	if err != nil {
		w.update(func(r *Report) { r.Failed, r.Error = max(r.Failed, number), err.Error() })
		return
	}
	w.update(func(r *Report) { r.Succeeded = max(r.Succeeded, number) })
}

// PrintArrived prints the number of the last write that has reached the volume.
func PrintArrived(path string, out io.Writer) error {
	number, err := readArrived(path)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(out, number)
	return err
}

// readArrived asks the storage, and not this node's cache, which would hide what another node writes.
func readArrived(path string) (int64, error) {
	file, err := os.Open(path)
	if err != nil {
		return 0, fmt.Errorf("opening the test's file: %w", err)
	}
	defer func() { _ = file.Close() }()

	if err := dropCache(file); err != nil {
		return 0, fmt.Errorf("dropping the cached copy of the test's file: %w", err)
	}
	block, err := io.ReadAll(io.LimitReader(file, blockSize))
	if err != nil {
		return 0, fmt.Errorf("reading the test's file: %w", err)
	}

	number, err := strconv.ParseInt(strings.TrimSpace(string(block)), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("the test's file is damaged, and begins with %.20q", block)
	}
	return number, nil
}
