#!/usr/bin/env bash
# Checks what no linter does: formatting, tidy modules, generated files.
set -euo pipefail
cd "$(dirname "$0")/.."
fail=0
unformatted=$(git ls-files '*.go' | xargs gofmt -l)
if [ -n "$unformatted" ]; then echo "not formatted by gofmt: $unformatted"; fail=1; fi
# tools and test/bench/peers/* only pin programs. Tidying them would add the dependencies of their
# tests.
for module in . agents localcluster test/bench; do
  (cd "$module" && go mod tidy -diff >/dev/null) || { echo "go.mod of $module is not tidy: run go mod tidy there"; fail=1; }
done
if [ -x bin/ha-sidecar ] && ! ./hack/flags.sh | diff -q docs/reference/flags.md - >/dev/null; then
  echo "docs/reference/flags.md is stale: run make generate"; fail=1
fi
crds=$(mktemp -d)
trap 'rm -rf "$crds"' EXIT
if ! ./hack/snapshot-crds.sh "$crds" || ! diff -rq "$crds" test/kit/rig/crds >/dev/null; then
  echo "test/kit/rig/crds is stale: run make generate"; fail=1
fi
exit $fail
