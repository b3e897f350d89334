package state

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

const daemonLock = "daemon-"

// StartDaemon counts a node's storage daemon as running, until stop is called or the process ends.
func (s *Store) StartDaemon(ctx context.Context, node string) (stop func(), err error) {
	return s.lock(ctx, daemonLock+node)
}

// Daemons counts the storage daemons that run.
func (s *Store) Daemons() (running int, err error) {
	paths, err := filepath.Glob(filepath.Join(s.dir, "locks", daemonLock+"*"))
	if err != nil {
		return 0, fmt.Errorf("listing the daemons: %w", err)
	}
	for _, path := range paths {
		file, err := os.Open(path)
		if err != nil {
			return 0, fmt.Errorf("opening a daemon's lock: %w", err)
		}
		if errors.Is(unix.Flock(int(file.Fd()), unix.LOCK_SH|unix.LOCK_NB), unix.EWOULDBLOCK) {
			running++
		}
		_ = file.Close() // nothing was written
	}
	return running, nil
}
