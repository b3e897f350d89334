#!/usr/bin/env bash
# kubernetes.sh VERSION NEWEST [kubelet]: points bin/kubernetes at the programs of a version of Kubernetes. NEWEST,
# the version in localcluster/go.mod, is built from source. So is PREVIOUS_K8S.
# Any other comes from conda-forge.
# The kubelet and kube-proxy are built only if the kubelet is named.
set -euo pipefail
cd "$(dirname "$0")/.."
version=${1#v} newest=$2 previous=${PREVIOUS_K8S:-}

# require_previous lets Go build the previous version. Its modules go into a copy of go.mod.
require_previous() {
  local modfile=$PWD/bin/kubernetes-$previous.mod
  mkdir -p bin
  # Go only raises versions, so the indirect ones are left out, and it selects those of that release.
  sed -e '/\/\/ indirect$/d' -e "s/ v$newest\$/ v$previous/" -e "/k8s\.io\//s/ v0\.${newest#1.}\b/ v0.${previous#1.}/" localcluster/go.mod >"$modfile"
  cp localcluster/go.sum "${modfile%.mod}.sum"
  export GOFLAGS="${GOFLAGS:-} -mod=mod -modfile=$modfile"
}

# build PROGRAM WHAT builds localcluster/PROGRAM, unless it is current.
build() {
  local minor=${version#1.} flags='-s -w' package
  [ "localcluster/$1/main.go" -nt "bin/$folder/$1" ] || return 0
  # The sources from the module proxy call themselves v0.0.0-master.
  for package in k8s.io/component-base/version k8s.io/client-go/pkg/version; do
    flags+=" -X $package.gitVersion=v$version -X $package.gitMajor=1 -X $package.gitMinor=${minor%%.*} -X $package.gitTreeState=clean"
  done
  (cd localcluster && CGO_ENABLED=0 ../hack/build.sh "$2" -ldflags "$flags" -o "../bin/$folder/$1" "./$1")
  touch "bin/$folder/$1"
}

# build_all [kubelet] builds the programs of the version.
build_all() {
  folder=kubernetes-$version
  build kubernetes "Kubernetes $version, which takes 10 to 20 minutes on two cores the first time"
  for program in kube-apiserver kube-controller-manager kube-scheduler kubectl; do
    ln -sf kubernetes "bin/$folder/$program"
  done
  [ "$1" = kubelet ] || return 0
  build kubelet "the kubelet"
  build kube-proxy kube-proxy
}

if [[ ! $version =~ ^1\.[0-9]+(\.[0-9]+)?$ ]]; then
  echo "K8S=$1 is no version of Kubernetes: write K8S=1.31 or K8S=1.31.4" >&2
  exit 1
elif [[ $newest. == "$version".* ]]; then
  version=$newest
  build_all "${3:-}"
elif [[ $previous. == "$version".* ]]; then
  version=$previous
  require_previous
  build_all "${3:-}"
else
  folder=conda/kubernetes-$version/bin
  if [ ! -x "bin/$folder/kubectl" ]; then
    if [ -z "${MICROMAMBA:-}" ]; then
      echo "K8S=$1 comes from conda-forge: put micromamba on the PATH, or leave K8S out to build $newest from source" >&2
      exit 1
    fi
    ./hack/conda.sh "bin/${folder%/bin}" "kubernetes-server=$version" "kubernetes-client=$version"
  fi
fi
ln -sfn "$folder" bin/kubernetes
