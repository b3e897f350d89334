#!/usr/bin/env bash
# model.sh NAME -run|-skip PATTERN FLAG...: runs the model's tests that match PATTERN, or all others, with these flags
# of go test. The results go to bin/NAME.1.json and so on. It must work with the bash 3.2 of macOS.
#
# One process of the model uses one core, so the tests are dealt out to JOBS processes, by default one for each core
# and 8 at most. They are dealt in the same way in each run, so that go test can answer from its cache.
set -euo pipefail
cd "$(dirname "$0")/.."
name=$1
selection=$2
pattern=$3
shift 3
cores=$(getconf _NPROCESSORS_ONLN)
# Each process loads and links the tests for itself, which costs memory and some seconds.
jobs=${JOBS:-$((cores < 8 ? cores : 8))}
package=./test/suites/model

# The model runs in virtual time, so a lack of CPU cannot fail it. A test with a control plane, which may run beside
# it, has real deadlines and gets the CPU first.
at_low_priority() { nice -n 19 "$@"; }

# run_share NUMBER FLAG... runs the tests of one process. It prints at its end, so that two failures do not mix.
run_share() {
  local number=$1 share output status=0
  shift
  share=$(awk -v jobs="$jobs" -v number="$number" '(NR - 1) % jobs + 1 == number' <<<"$tests" | paste -sd '|' -)
  [ -n "$share" ] || return 0

  output=$(at_low_priority bin/gotestsum --format pkgname-and-test-fails --jsonfile "bin/$name.$number.json" -- \
    "$@" -run "^($share)\$" "$package" 2>&1) || status=1
  printf '%s, part %s:\n%s\n' "$name" "$number" "$output"
  return $status
}

# A run with more processes may have left more results.
rm -f "bin/$name".*.json

# This also compiles the tests, which each process would otherwise do for itself.
if ! listing=$(at_low_priority "${GO:-go}" test "$@" -list . "$package"); then
  echo "$listing"
  exit 1
fi

invert=
if [ "$selection" = -skip ]; then invert=-v; fi
if ! tests=$(grep -E '^(Test|Example|Fuzz)' <<<"$listing" | grep -E $invert "$pattern"); then
  echo "$selection '$pattern' selects no test of the model" >&2
  exit 1
fi

# Ctrl-C ends the processes of xargs, while the shell's own background jobs would ignore it.
export name jobs package tests
export -f at_low_priority run_share
seq "$jobs" | xargs -P "$jobs" -I NUMBER bash -c 'run_share "$@"' model.sh NUMBER "$@"
