#!/usr/bin/env bash
# plugin.sh PROGRAM [FOLDER]: installs the kubectl plugin, by default where go install would.
set -euo pipefail
folder=${2:-$(${GO:-go} env GOBIN)}
folder=${folder:-$(${GO:-go} env GOPATH | cut -d : -f 1)/bin}
mkdir -p "$folder"
install -m 755 "$1" "$folder/kubectl-ha_sidecar"
# kubectl completes a plugin's arguments by running this name.
ln -sf kubectl-ha_sidecar "$folder/kubectl_complete-ha_sidecar"
echo "installed $folder/kubectl-ha_sidecar; run: kubectl ha-sidecar status"
[ "$(command -v kubectl-ha_sidecar)" -ef "$folder/kubectl-ha_sidecar" ] || echo "kubectl does not find it there yet; run: export PATH=\"$folder:\$PATH\""
