#!/usr/bin/env bash
# release.sh STEP...: makes the release VERSION, vX.Y.Z, of the GitHub repository REPOSITORY, owner/name.
#   chart, plugin, image, agents   write their files into bin/dist; the images stay in buildah's store
#   manifests                      renders the packaged chart into plain manifests there
#   checksums                      lists those files in bin/dist/checksums.txt
#   sign                           signs that list, and with it every file
#   push                           pushes the images and the chart to REGISTRY, by default GitHub's for the owner, and signs them
# cosign signs with the workflow's identity, and records that in Sigstore's public log. With SIGNING_KEY, it signs
# with that key and does not contact Sigstore. DIST replaces bin/dist with another absolute path.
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
dist=${DIST:-$PWD/bin/dist}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$dist"
signing=(--yes)
[ -z "${SIGNING_KEY:-}" ] || signing+=(--key "$SIGNING_KEY" --use-signing-config=false --tlog-upload=false)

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
  sed -i "s|^image:.*|image: $registry/ha-sidecar|" "$work/chart/values.yaml"
  ./hack/defaults.sh "$work/chart"
  bin/helm package "$work/chart" --version "$number" --app-version "$number" --destination "$dist"
  cp -r deploy/helm-plugin "$work/ha-sidecar-post-renderer"
  tar --create --gzip --owner=0 --group=0 --file "$dist/ha-sidecar-post-renderer.tgz" --directory "$work" ha-sidecar-post-renderer
  bin/helm template "$dist/ha-sidecar-$number.tgz" >"$work/rendered"
  grep -F "$registry/ha-sidecar:$number" "$work/rendered" || { echo "the packaged chart does not use the release's image" >&2; exit 1; }
}

# manifest FILE VALUES RELEASE NAMESPACE renders the packaged chart with a values file of deploy/kubernetes.
manifest() {
  {
    echo "# ha-sidecar $VERSION for the namespace $4, rendered with $home/blob/$VERSION/deploy/kubernetes/$2"
    bin/helm template "$3" "$dist/ha-sidecar-$number.tgz" --namespace "$4" --values "deploy/kubernetes/$2" \
      --set "image=$registry/ha-sidecar"
  } >"$dist/$1"
}

# The name ha-sidecar.yaml belongs to the plugin's manifest for krew.
manifests() {
  manifest ha-sidecar-cluster.yaml example-cluster-values.yaml ha-sidecar ha-sidecar
  manifest ha-sidecar-example-sidecar.yaml example-values.yaml csi csi-example
  manifest ha-sidecar-example-node.yaml example-node-values.yaml csi csi-example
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

# push signs the digests that it has pushed, because a tag could move in between.
push() {
  local name digest
  for name in ha-sidecar ha-sidecar-agents; do
    buildah manifest push --all --digestfile "$work/digest" "$registry/$name:$number" "docker://$registry/$name:$number"
    bin/cosign sign "${signing[@]}" --recursive "$registry/$name@$(<"$work/digest")"
  done
  # The chart is last, so that it never names an image that is missing.
  bin/helm push "$dist/ha-sidecar-$number.tgz" "oci://$registry/charts" 2>&1 | tee "$work/pushed"
  digest=$(awk '$1 == "Digest:" {print $2}' "$work/pushed")
  bin/cosign sign "${signing[@]}" "$registry/charts/ha-sidecar@$digest"
}

for step in "$@"; do
  case $step in
  plugin) plugin ;;
  chart) chart ;;
  manifests) manifests ;;
  image) image ha-sidecar ha-sidecar ;;
  agents) image agents ha-sidecar-agents ;;
  checksums) (cd "$dist" && rm -f checksums.txt checksums.txt.sigstore.json && sha256sum -- * >"$work/sums" && mv "$work/sums" checksums.txt) ;;
  sign) bin/cosign sign-blob "${signing[@]}" --bundle "$dist/checksums.txt.sigstore.json" "$dist/checksums.txt" ;;
  push) push ;;
  *)
    echo "$step is no step: write plugin, chart, manifests, image, agents, checksums, sign or push" >&2
    exit 1
    ;;
  esac
done
