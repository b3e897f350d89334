package main

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ha-sidecar/ha-sidecar/test/kit/qemu"
)

const (
	// writerName is the name under which this program is a volume's application.
	writerName = "writer"
	dataFile   = "data"
	// writeInterval is the pause between two writes.
	writeInterval = 3 * time.Second
)

// A writer's commands. Each is also the byte that fills the block.
const (
	commit     = 'c'
	leaveDirty = 'd'
	// send is leaveDirty, and then starts the writeback without waiting for it.
	send = 's'
)

// runWriter appends a block to the file for each command, and prints the errno's name. It is a process of
// its own because an open NFS file would hang every program that init starts while the path is cut.
func runWriter(path string) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	for commands := bufio.NewReader(os.Stdin); ; {
		command, err := commands.ReadByte()
		if err != nil {
			return fmt.Errorf("reading a command: %w", err)
		}
		if _, err = file.Write(block(command)); err == nil && command == commit {
			err = unix.Fdatasync(int(file.Fd()))
		}
		if err == nil && command == send {
			err = unix.SyncFileRange(int(file.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE)
		}
		errno, _ := errors.AsType[unix.Errno](err)
		fmt.Println(unix.ErrnoName(errno))
	}
}

func block(command byte) []byte { return bytes.Repeat([]byte{command}, 4096) }

// writer is init's side of runWriter.
type writer struct {
	cmd      *exec.Cmd
	commands io.Writer
	replies  *bufio.Scanner
	ended    <-chan struct{}

	mu sync.Mutex
	// since is when the current write began, or zero.
	since time.Time
	seen  writes
	// firstErrorAt is zero if no write has failed.
	firstErrorAt time.Time
}

// openWriter starts the application, which commits one block.
func openWriter(t *trial) {
	path := t.podPath()
	if t.fsType != "" {
		path = filepath.Join(path, dataFile)
	}
	w := &writer{cmd: t.Command(qemu.InitPath + " " + path)}
	w.cmd.Args[0] = writerName
	commands, commandsErr := w.cmd.StdinPipe()
	replies, err := w.cmd.StdoutPipe()
	if t.Check(errors.Join(commandsErr, err)); t.Err != nil {
		return
	}
	w.commands, w.replies, w.ended = commands, bufio.NewScanner(replies), t.Start(w.cmd)
	t.require(t.Err == nil && w.write(commit) && w.seen.LastError == "", "the first write has failed")
	if t.Err == nil {
		t.writer = w
	}
}

// write returns false if the application has ended.
func (w *writer) write(command byte) bool {
	w.mu.Lock()
	w.since = time.Now()
	w.mu.Unlock()
	if _, err := w.commands.Write([]byte{command}); err != nil || !w.replies.Scan() {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.seen.LongestPause, w.since = max(w.seen.LongestPause, time.Since(w.since)), time.Time{}
	if w.seen.LastError = w.replies.Text(); w.seen.LastError != "" && w.seen.FirstError == "" {
		w.seen.FirstError, w.firstErrorAt = w.seen.LastError, time.Now()
	}
	return true
}

// keepWriting has the application commit like a database under a light load.
func keepWriting(t *trial) {
	go func() {
		for t.writer.write(commit) {
			select {
			case <-t.writer.ended:
			case <-time.After(writeInterval):
			}
		}
	}()
}

// stop kills the application, and returns what it saw.
func (w *writer) stop(faultAt time.Time) writes {
	w.mu.Lock()
	defer w.mu.Unlock()
	_ = w.cmd.Process.Kill() // it may have been killed before
	seen := w.seen
	if !w.since.IsZero() {
		seen.Pending = time.Since(w.since)
	}
	if seen.FirstError != "" {
		seen.FirstErrorAt = w.firstErrorAt.Sub(faultAt)
	}
	return seen
}
