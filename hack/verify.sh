#!/usr/bin/env bash
# Checks what no linter does: formatting, tidy modules, versions of shared libraries, generated files.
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
# versions MODULE prints the libraries in its go.mod with their versions, after replacements.
versions() {
  awk '{sub(/^(require|replace) /, ""); sub(/ *\/\/.*/, "")}
    /=>/ {replaced[$1] = $NF; next}
    $2 ~ /^v[0-9]/ {required[$1] = $2}
    END {for (name in required) print name, (name in replaced ? replaced[name] : required[name])}' "$1/go.mod" | LC_ALL=C sort
}
# Go compiles client-go again for a module in which it, or anything that it imports, has another version.
# tools and the peers keep the client-go that their releases were written for.
different=$(LC_ALL=C join <(versions .) <(versions localcluster) | awk '$2 != $3 {print "  " $1 " is " $3 ", not " $2}')
if [ -n "$different" ]; then
  echo "go.mod of localcluster must have the same versions as the root module:"; echo "$different"; fail=1
fi
if [ -x bin/ha-sidecar ] && ! ./hack/flags.sh | diff -q docs/reference/flags.md - >/dev/null; then
  echo "docs/reference/flags.md is stale: run make generate"; fail=1
fi
crds=$(mktemp -d)
trap 'rm -rf "$crds"' EXIT
if ! ./hack/snapshot-crds.sh "$crds" || ! diff -rq "$crds" test/kit/rig/crds >/dev/null; then
  echo "test/kit/rig/crds is stale: run make generate"; fail=1
fi
exit $fail
