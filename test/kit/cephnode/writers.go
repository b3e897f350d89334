package cephnode

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/ha-sidecar/ha-sidecar/test/kit/guestos"
	"github.com/ha-sidecar/ha-sidecar/test/kit/miniceph"
)

// writers runs the writer of "fence test" on each volume that has one. Node documents its methods.
type writers struct {
	ctx      context.Context
	mu       sync.Mutex
	byVolume map[string]*writer
}

type writer struct {
	process   *os.Process
	questions io.Writer
	answers   *bufio.Reader
}

func (ws *writers) Start(v miniceph.Volume, _ *bool) error {
	s := &guestos.Script{Ctx: ws.ctx, Name: v.Name}
	source := pathsOf(v).pod
	if v.Kind == miniceph.Raw {
		// A container gets a device file of its own, so no mount table shows that it uses the volume.
		var device unix.Stat_t
		s.Checkf(unix.Stat(source, &device), "finding the device")
		source = s.Mkdir("/run/containers/" + v.Name)
		s.Checkf(unix.Mknod(source+"/fence-test", unix.S_IFBLK|0o600, int(device.Rdev)), "creating the device file")
	}
	cmd := container(ws.ctx, fmt.Sprintf("mount -n --bind %s %s; exec ha-sidecar fence test-pod-v1 session $$", source, s.Mkdir("/data")))
	questions, inErr := cmd.StdinPipe()
	answers, outErr := cmd.StdoutPipe()
	s.Check(errors.Join(inErr, outErr))
	if s.Start(cmd); s.Err != nil {
		return s.Err
	}
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.byVolume[v.Name] = &writer{cmd.Process, questions, bufio.NewReader(answers)}
	return nil
}

func (ws *writers) with(v miniceph.Volume, use func(*writer) error) error {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if w := ws.byVolume[v.Name]; w != nil {
		return use(w)
	}
	return fmt.Errorf("volume %s has no writer", v.Name)
}

func (ws *writers) Ask(v miniceph.Volume, line *[]byte) error {
	return ws.with(v, func(w *writer) (err error) {
		if _, err = io.WriteString(w.questions, "\n"); err == nil {
			*line, err = w.answers.ReadBytes('\n')
		}
		return err
	})
}

func (ws *writers) Kill(v miniceph.Volume, _ *bool) error {
	return ws.with(v, func(w *writer) error { return w.process.Kill() })
}

func (ws *writers) Threads(v miniceph.Volume, states *string) error {
	return ws.with(v, func(w *writer) error {
		files, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", w.process.Pid))
		for _, file := range files {
			stat, _ := os.ReadFile(file) // The thread may have ended meanwhile.
			if _, afterName, ok := strings.Cut(string(stat), ") "); ok {
				*states += afterName[:1]
			}
		}
		return err
	})
}
