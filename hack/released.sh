#!/usr/bin/env bash
# released.sh COMMIT: builds a release as bin/released/COMMIT/ha-sidecar, with its source beside it.
set -euo pipefail
cd "$(dirname "$0")/.."
commit=$1
to=$PWD/bin/released/$commit
module=$(awk '$1 == "module" {print $2}' go.mod)
if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
  echo "the release $commit is not in this clone: run git fetch --unshallow" >&2
  exit 1
fi
rm -rf "$to"
mkdir -p "$to/source"
git archive "$commit" | tar --extract --directory="$to/source"
cd "$to/source"
CGO_ENABLED=0 "$OLDPWD/hack/build.sh" "the release ${commit:0:7}" -ldflags "-s -w -X $module/internal/version.version=${commit:0:7} -X $module/internal/base/version.version=${commit:0:7}" -o "$to/ha-sidecar" ./cmd/ha-sidecar
