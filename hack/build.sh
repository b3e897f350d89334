#!/usr/bin/env bash
# build.sh WHAT ARGUMENTS...: go build with a progress line every 30 s. A first build that imports
# Kubernetes compiles a thousand packages.
set -euo pipefail
what=$1
shift
log=$(mktemp)
tick() {
  local all
  while sleep "${TICK:-30}"; do
    all=${all:-$(${GO:-go} list -deps "${@: -1}" 2>/dev/null | wc -l)}
    echo "  $what: after $SECONDS s, $(grep -c '^[^ :]*$' "$log") packages compiled, of $all (cached ones are skipped)"
  done
}
tick "$@" 2>/dev/null &
ticker=$!
disown
trap 'pkill -P "$ticker" || true; kill "$ticker" 2>/dev/null || true; rm -f "$log"' EXIT
echo "building $what"
if ! ${GO:-go} build -v "$@" 2>"$log"; then
  grep -v '^[^ :]*$' "$log" >&2
  exit 1
fi
