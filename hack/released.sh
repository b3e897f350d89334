#!/usr/bin/env bash
# Builds the last release (the commit in test/compat/released) as bin/released/ha-sidecar, with its
# source in bin/released/source.
set -euo pipefail
cd "$(dirname "$0")/.."
commit=$(cat test/compat/released)
to=$PWD/bin/released
module=$(awk '$1 == "module" {print $2}' go.mod)
if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
  echo "the last release, commit $commit, is not in this clone: run git fetch --unshallow" >&2
  exit 1
fi
rm -rf "$to"
mkdir -p "$to/source"
git archive "$commit" | tar --extract --directory="$to/source"
cd "$to/source"
CGO_ENABLED=0 "$OLDPWD/hack/build.sh" "the last release" -ldflags "-s -w -X $module/internal/version.version=${commit:0:7}" -o "$to/ha-sidecar" ./cmd/ha-sidecar
