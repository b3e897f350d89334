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

// ErrWrongResult means that the benchmark completed but missed a required bar.
var ErrWrongResult = errors.New("a result is wrong")

// Main creates the output directory and calls run with its absolute path. SIGINT and
// SIGTERM cancel the context. It exits with 1 for ErrWrongResult and 2 for other errors.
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
	case errors.Is(err, ErrWrongResult):
		os.Exit(1)
	case err != nil:
		fmt.Fprintf(os.Stderr, "%s: %v\n", name, err)
		os.Exit(2)
	}
}
