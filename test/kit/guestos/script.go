// Package guestos is for the init of a guest of package qemu. It sets the machine up, with an iSCSI target and an initiator.
package guestos

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Script does in the guest what a shell script with "set -e" would: after the first error, its methods
// do nothing.
type Script struct {
	Ctx context.Context
	// Name begins each line of the log.
	Name string
	// Err is the first error.
	Err error
}

// Logf prints a line on the console.
func (s *Script) Logf(format string, args ...any) {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &now) // the clock of the kernel's messages, which always exists
	fmt.Printf("[%12.6f] %s: %s\n", time.Duration(now.Nano()).Seconds(), s.Name, fmt.Sprintf(format, args...))
}

// Check records an error, which may be nil.
func (s *Script) Check(err error) {
	if s.Err == nil && err != nil {
		s.Err = err
		s.Logf("FAILED: %v", err)
	}
}

// Checkf is Check with the operation that failed.
func (s *Script) Checkf(err error, format string, args ...any) {
	if err != nil {
		s.Check(fmt.Errorf("%s: %w", fmt.Sprintf(format, args...), err))
	}
}

// Mkdir makes a directory with its parents, and returns it.
func (s *Script) Mkdir(dir string) string {
	if s.Err == nil {
		s.Check(os.MkdirAll(dir, 0o755))
	}
	return dir
}

// Write makes the file's directory too, which in configfs creates the object.
func (s *Script) Write(file, content string) {
	if s.Mkdir(filepath.Dir(file)); s.Err == nil {
		s.Check(os.WriteFile(file, []byte(content), 0o644))
	}
}

// Set writes files in a directory, in order. Each setting has the form name=content.
func (s *Script) Set(dir string, settings ...string) {
	s.Mkdir(dir)
	for _, setting := range settings {
		name, content, _ := strings.Cut(setting, "=")
		s.Write(filepath.Join(dir, name), content)
	}
}

// Read returns "" for a file that cannot be read, as in sysfs while a device comes or goes.
func (s *Script) Read(file string) string {
	content, _ := os.ReadFile(file)
	return strings.TrimSpace(string(content))
}

// Remove removes a file or a tree.
func (s *Script) Remove(path string) {
	if s.Err == nil {
		s.Check(os.RemoveAll(path))
	}
}

// Symlink makes a symbolic link.
func (s *Script) Symlink(target, link string) {
	if s.Err == nil {
		s.Check(os.Symlink(target, link))
	}
}

// Mount mounts a filesystem.
func (s *Script) Mount(source, target, fsType string, flags uintptr, options string) {
	if s.Err == nil {
		s.Checkf(unix.Mount(source, target, fsType, flags, options), "mounting %s at %s", source, target)
	}
}

// Command prepares a command line whose arguments have no spaces.
func (s *Script) Command(line string) *exec.Cmd {
	args := strings.Fields(line)
	return exec.CommandContext(s.Ctx, args[0], args[1:]...)
}

// Exec runs a command line whose arguments have no spaces, and returns its output.
func (s *Script) Exec(format string, args ...any) string {
	return s.Output(s.Command(fmt.Sprintf(format, args...)))
}

// Output runs a command, and returns what it has printed.
func (s *Script) Output(cmd *exec.Cmd) string {
	if s.Err != nil {
		return ""
	}
	output, err := cmd.CombinedOutput()
	s.Checkf(err, "%s printed %q", cmd, output)
	return strings.TrimSpace(string(output))
}

// Start starts a program that logs to the console. The channel is closed when the program has ended.
func (s *Script) Start(cmd *exec.Cmd) <-chan struct{} {
	if cmd.Stderr = os.Stdout; cmd.Stdout == nil {
		cmd.Stdout = os.Stdout
	}
	if s.Err == nil {
		s.Checkf(cmd.Start(), "starting %s", cmd)
	}
	name, ended := s.Name, make(chan struct{})
	go func() {
		defer close(ended)
		err := cmd.Wait()
		(&Script{Name: name}).Logf("%s has ended: %v", cmd.Args[0], err)
	}()
	return ended
}

// Wait lets time pass, or less of it if the event happens. The event may be nil.
func (s *Script) Wait(d time.Duration, event <-chan struct{}) (happened bool) {
	if s.Err != nil {
		return false
	}
	select {
	case <-event:
		return true
	case <-s.Ctx.Done():
		s.Check(s.Ctx.Err())
	case <-time.After(d):
	}
	return false
}

// AwaitLimit is above the longest that the kernel needs to retry a connection.
const AwaitLimit = 4 * time.Minute

// Await polls with a growing interval until done is true.
func (s *Script) Await(what string, done func() bool) {
	for began := time.Now(); s.Err == nil && !done(); s.Wait(min(time.Since(began)/4+10*time.Millisecond, time.Second), nil) {
		if time.Since(began) > AwaitLimit {
			s.Check(fmt.Errorf("waited %s for %s", AwaitLimit, what))
		}
	}
}

// AwaitFile returns the first file that matches the pattern and the condition, which may be nil.
func (s *Script) AwaitFile(pattern string, matches func(file string) bool) (found string) {
	s.Await(pattern, func() bool {
		files, _ := filepath.Glob(pattern) // the patterns are valid
		for _, file := range files {
			if matches == nil || matches(file) {
				found = file
				return true
			}
		}
		return false
	})
	return found
}
