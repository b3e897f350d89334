package world

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
)

// ErrBarMissed means that the benchmark completed but missed a bar.
var ErrBarMissed = errors.New("a bar was missed")

// Main creates the output directory and calls run with its absolute path. SIGINT and
// SIGTERM cancel the context. It exits with 1 for ErrBarMissed and 2 for other errors.
func Main(name, out string, run func(ctx context.Context, out string) error) {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	out, err := filepath.Abs(out)
	if err == nil {
		err = os.MkdirAll(out, 0o755)
	}
	if err == nil {
		err = run(ctx, out)
	}
	stop()
	switch {
	case errors.Is(err, ErrBarMissed):
		os.Exit(1)
	case err != nil:
		fmt.Fprintf(os.Stderr, "%s: %v\n", name, err)
		os.Exit(2)
	}
}
