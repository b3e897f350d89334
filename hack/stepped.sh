#!/usr/bin/env bash
# stepped.sh OUTPUT: builds ha-sidecar with a wall clock that a test can step, by writing
# seconds to the file that WALL_CLOCK_STEP names. The machine's clock cannot be stepped for one
# process, so time.Now of the standard library is replaced; the monotonic clock goes on.
set -euo pipefail
cd "$(dirname "$0")/.."
original=$(${GO:-go} env GOROOT)/src/time/time.go
# A name that the go command skips.
dir=$PWD/bin/stepped/_overlay
mkdir -p "$dir"
{
  sed '/^func Now() Time {$/,/^}$/ s/^\tsec, nsec, mono := runtimeNow()$/&\n\tsec += wallClockStep.Load()/
    s/^import ($/&\n\t"sync\/atomic"\n\t"syscall"/' "$original"
  cat <<'GO'

var wallClockStep atomic.Int64

func init() {
	path, ok := syscall.Getenv("WALL_CLOCK_STEP")
	if !ok {
		return
	}
	go func() {
		for ; ; Sleep(50 * Millisecond) {
			fd, err := syscall.Open(path, syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
			if err != nil {
				continue
			}
			text := make([]byte, 20)
			n, _ := syscall.Read(fd, text)
			_ = syscall.Close(fd)
			if seconds, err := atoi(text[:max(n, 0)]); err == nil {
				wallClockStep.Store(int64(seconds))
			}
		}
	}()
}
GO
} > "$dir/time.go"
grep -q 'sec += wallClockStep.Load()' "$dir/time.go" || { echo "stepped.sh: time.Now has changed in this Go version: adapt this script" >&2; exit 1; }
printf '{"Replace": {"%s": "%s"}}\n' "$original" "$dir/time.go" > "$dir/overlay.json"
CGO_ENABLED=0 ./hack/build.sh "ha-sidecar with a clock to step" -overlay "$dir/overlay.json" -o "$1" ./cmd/ha-sidecar
