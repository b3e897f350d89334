#!/usr/bin/env bash
# Copies the snapshot CustomResourceDefinitions from their Go module into the directory $1. They belong
# to the Kubernetes project, under the Apache License 2.0.
set -euo pipefail
out=$(cd "$1" && pwd)
module=github.com/kubernetes-csi/external-snapshotter/client/v8
version=v8.7.0
sum=h1:HVaSUeRRHPu49aSiL8eXOjS9Re9G6pM0NzdTGI7mM14=
cd / # outside our module, so that go.mod is not changed
info=$(go mod download -json "$module@$version")
dir=$(sed -n 's/^\t"Dir": "\(.*\)",\{0,1\}$/\1/p' <<<"$info")
got=$(sed -n 's/^\t"Sum": "\(.*\)",\{0,1\}$/\1/p' <<<"$info")
if [ "$got" != "$sum" ]; then echo "$module@$version has the checksum $got, not $sum" >&2; exit 1; fi
for file in snapshot.storage.k8s.io_volumesnapshot{s,contents,classes}.yaml groupsnapshot.storage.k8s.io_volumegroupsnapshot{s,contents,classes}.yaml; do
  {
    echo "# config/crd/$file of $module $version,"
    echo "# Copyright The Kubernetes Authors, Apache License 2.0. Copied by make generate; do not edit."
    cat "$dir/config/crd/$file"
  } >"$out/$file"
done
