#!/usr/bin/env bash
# conda.sh FOLDER PACKAGE=VERSION...: installs ready-made programs from conda-forge into FOLDER/bin.
set -euo pipefail
folder=${1:?name a folder}
[[ $folder = /* ]] || folder=$PWD/$folder
shift
echo "installing $* from conda-forge"
rm -rf "$folder"
if ! log=$("$MICROMAMBA" create --yes --quiet --prefix "$folder" --override-channels --channel conda-forge "$@" 2>&1); then
  rm -rf "$folder"
  printf '%s\n%s\n' "$log" "micromamba could not install $*: name another version, or build from source with make MICROMAMBA= and no K8S" >&2
  exit 1
fi
