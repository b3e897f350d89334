#!/usr/bin/env bash
# release.sh STEP...: makes the release VERSION, vX.Y.Z, of the GitHub repository REPOSITORY, owner/name.
#   chart, plugin, image, agents   write their files into bin/dist; the images stay in buildah's store
#   checksums                      lists those files in bin/dist/checksums.txt
#   push                           pushes the images and the chart to REGISTRY, by default GitHub's for the owner
# PLUGIN_PLATFORMS and IMAGE_PLATFORMS build a part.
set -euo pipefail
cd "$(dirname "$0")/.."
if [[ ! ${VERSION:-} =~ ^v[0-9]+\.[0-9]+\.[0-9]+$ ]]; then
  echo "VERSION=${VERSION:-} is no release: check out a tag, or write VERSION=v1.2.3" >&2
  exit 1
fi
number=${VERSION#v}
repository=${REPOSITORY:-ha-sidecar/ha-sidecar}
home=https://github.com/$repository
# The name of an image has no capitals.
registry=${REGISTRY:-ghcr.io/$(tr '[:upper:]' '[:lower:]' <<<"${repository%/*}")}
dist=$PWD/bin/dist
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$dist"

# sbom SOURCE NAME lists what is in a program or an image.
sbom() {
  SYFT_CHECK_FOR_APP_UPDATE=false bin/syft scan --quiet "$1" --source-name "$2" --source-version "$VERSION" --output "spdx-json=$dist/$2.spdx.json"
}

plugin() {
  local platform os arch name program archive manifest=$dist/ha-sidecar.yaml
  sed "s|@VERSION@|$VERSION|; s|@HOME@|$home|; /^#/d" hack/krew.yaml >"$manifest"
  cp LICENSE "$work"
  for platform in ${PLUGIN_PLATFORMS:-linux/amd64 linux/arm64 darwin/amd64 darwin/arm64 windows/amd64 windows/arm64}; do
    os=${platform%/*} arch=${platform#*/}
    name=kubectl-ha_sidecar-$VERSION-$os-$arch
    program=kubectl-ha_sidecar$(GOOS=$os ${GO:-go} env GOEXE)
    CGO_ENABLED=0 GOOS=$os GOARCH=$arch ./hack/build.sh "the plugin for $platform" \
      -ldflags "-s -w -X github.com/ha-sidecar/ha-sidecar/internal/base/version.version=$VERSION -X github.com/ha-sidecar/ha-sidecar/internal/cli/release.Image=$registry/ha-sidecar:$number" \
      -o "$work/$program" ./cmd/kubectl-ha_sidecar
    if [ "$os" = windows ]; then
      archive=$name.zip
      (cd "$work" && zip -q "$dist/$archive" "$program" LICENSE)
    else
      archive=$name.tar.gz
      tar --create --gzip --owner=0 --group=0 --file "$dist/$archive" --directory "$work" "$program" LICENSE
    fi
    sbom "file:$work/$program" "$name"
    cat >>"$manifest" <<END
    - selector: {matchLabels: {os: $os, arch: $arch}}
      uri: $home/releases/download/$VERSION/$archive
      sha256: "$(sha256sum "$dist/$archive" | cut -d ' ' -f 1)"
      bin: $program
END
  done
}

chart() {
  cp -r deploy/kubernetes/ha-sidecar "$work/chart"
  cp LICENSE "$work/chart"
  sed -i "/^sidecar:/,/^ *repository:/ s|^\( *repository:\).*|\1 $registry/ha-sidecar|" "$work/chart/values.yaml"
  bin/helm package "$work/chart" --version "$number" --app-version "$number" --destination "$dist"
  cp -r deploy/helm-plugin "$work/ha-sidecar-post-renderer"
  tar --create --gzip --owner=0 --group=0 --file "$dist/ha-sidecar-post-renderer.tgz" --directory "$work" ha-sidecar-post-renderer
  bin/helm template "$dist/ha-sidecar-$number.tgz" --set cluster.enabled=true >"$work/rendered"
  grep -F "$registry/ha-sidecar:$number" "$work/rendered" || { echo "the packaged chart does not use the release's image" >&2; exit 1; }
}

# image TARGET NAME builds a target of the Dockerfile for each platform, and lists the results under NAME.
image() {
  local list=$registry/$2:$number platform one container
  if buildah manifest exists "$list"; then buildah manifest rm "$list"; fi
  buildah manifest create "$list"
  for platform in ${IMAGE_PLATFORMS:-linux/amd64 linux/arm64}; do
    one=localhost/$2:$number-${platform#*/}
    ENGINE=buildah IMAGE=$one PLATFORM=$platform PUSH='' ./hack/image.sh "$1" --build-arg "SOURCE=$home"
    container=$(buildah from --quiet --pull-never --platform "$platform" "$one")
    buildah run --isolation=chroot "$container" /ha-sidecar version | grep " $VERSION .* $platform$" ||
      { echo "$one does not run ha-sidecar $VERSION for $platform; another architecture needs qemu-user-static" >&2; exit 1; }
    # Without a platform, the program only prints its usage and fails.
    { buildah run --isolation=chroot "$container" /ha-sidecar-agent </dev/null 2>&1 || true; } | grep vsphere ||
      { echo "$one does not run the built-in agents for $platform" >&2; exit 1; }
    buildah rm "$container"
    buildah push --quiet "$one" "docker-archive:$work/image.tar"
    sbom "docker-archive:$work/image.tar" "$2-$VERSION-${platform/\//-}"
    rm "$work/image.tar"
    buildah manifest add "$list" "containers-storage:$one"
  done
}

for step in "$@"; do
  case $step in
  plugin) plugin ;;
  chart) chart ;;
  image) image ha-sidecar ha-sidecar ;;
  agents) image agents ha-sidecar-agents ;;
  checksums) (cd "$dist" && rm -f checksums.txt && sha256sum -- * >"$work/sums" && mv "$work/sums" checksums.txt) ;;
  push)
    # The chart is last, so that it never names an image that is missing.
    for name in ha-sidecar ha-sidecar-agents; do
      buildah manifest push --all "$registry/$name:$number" "docker://$registry/$name:$number"
    done
    bin/helm push "$dist/ha-sidecar-$number.tgz" "oci://$registry/charts"
    ;;
  *)
    echo "$step is no step: write plugin, chart, image, agents, checksums or push" >&2
    exit 1
    ;;
  esac
done
