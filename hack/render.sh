#!/usr/bin/env bash
# Renders the chart with the values file $1, by default example-values.yaml.
set -euo pipefail
cd "$(dirname "$0")/.."
values=deploy/kubernetes/${1:-example-values.yaml}
echo "# Generated from the chart deploy/kubernetes/ha-sidecar and $values by \`make generate\`. Do not edit."
# Versions of Helm differ in the blank lines that they keep.
bin/helm template csi deploy/kubernetes/ha-sidecar --namespace csi-example --values "$values" | grep -v '^$'
