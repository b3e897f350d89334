#!/usr/bin/env bash
# test-release.sh: has release.sh push and sign a release with a local key, and verifies it as a user would.
# The registry is on loopback, in a network namespace without a route out. The images are stand-ins of one file.
set -euo pipefail
type buildah curl ip openssl unshare >/dev/null
[ "${1:-}" = --isolated ] || exec unshare --net env -i "PATH=$PATH" "$0" --isolated
cd "$(dirname "$0")/.."
ip link set lo up
work=$(mktemp -d)
trap 'jobs -p | xargs -r kill; wait; rm -rf "$work"' EXIT
address=127.0.0.1:5000 number=1.2.3 passed=0
export PATH=$PWD/bin:$PATH HOME=$work SSL_CERT_FILE=$work/tls.crt CONTAINERS_STORAGE_CONF=$work/storage.conf COSIGN_PASSWORD=test
export VERSION=v$number REGISTRY=$address/owner DIST=$work/dist SIGNING_KEY=$work/ours.key

fail() {
  cat "$work/log" >&2
  echo "FAIL: $1" >&2
  exit 1
}

pass() {
  echo "ok: $1"
  passed=$((passed + 1))
}

# quietly COMMAND... shows the output only if the command fails.
quietly() { "$@" >"$work/log" 2>&1 || fail "$*"; }

# succeeds WHAT COMMAND...
succeeds() {
  quietly "${@:2}"
  pass "$1"
}

# refuses WHAT PATTERN COMMAND... checks that the command fails with that error.
refuses() {
  if "${@:3}" >"$work/log" 2>&1; then fail "$1"; fi
  grep -Eq "$2" "$work/log" || fail "$1: the error does not match $2"
  pass "$1"
}

start_registry() {
  quietly openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=registry -addext subjectAltName=IP:127.0.0.1 -keyout "$work/tls.key" -out "$SSL_CERT_FILE"
  cat >"$work/registry.yaml" <<END
version: 0.1
storage: {inmemory: {}}
http: {addr: "$address", tls: {certificate: $SSL_CERT_FILE, key: $work/tls.key}}
END
  docker-registry serve "$work/registry.yaml" >"$work/registry.log" 2>&1 &
  quietly curl --fail --retry 30 --retry-delay 1 --retry-connrefused "https://$address/v2/"
}

make_images() {
  local name container
  printf '[storage]\ndriver = "vfs"\ngraphroot = "%s"\nrunroot = "%s"\n' "$work/images" "$work/run" >"$CONTAINERS_STORAGE_CONF"
  for name in ha-sidecar ha-sidecar-agents unsigned; do
    container=$(buildah from scratch)
    quietly buildah copy "$container" LICENSE "/$name"
    quietly buildah commit --rm --manifest "$REGISTRY/$name:$number" "$container" "localhost/$name"
  done
}

# verify KEY NAME verifies an image or the chart, and verify_list KEY the list of the files.
verify() { cosign verify --key "$work/$1.pub" --insecure-ignore-tlog "$REGISTRY/$2:$number"; }
verify_list() { cosign verify-blob --key "$work/$1.pub" --insecure-ignore-tlog --bundle checksums.txt.sigstore.json checksums.txt; }

start_registry
make_images
for key in ours other; do quietly cosign generate-key-pair --output-key-prefix "$work/$key"; done
succeeds "the release is signed and pushed" hack/release.sh chart manifests checksums sign push
cd "$DIST"

for file in ha-sidecar-{cluster,example-sidecar,example-node}.yaml; do
  succeeds "$file has the release's image" diff <(grep -o 'image: .*ha-sidecar.*' "$file" | sort -u) <(echo "image: $REGISTRY/ha-sidecar:$number")
done
mismatch='invalid signature|accepted signatures do not match'
for name in ha-sidecar ha-sidecar-agents charts/ha-sidecar; do
  succeeds "$name verifies" verify ours "$name"
  refuses "$name fails with another key" "$mismatch" verify other "$name"
done
quietly buildah push localhost/unsigned "docker://$REGISTRY/ha-sidecar:$number"
refuses "another image under the tag fails" 'no signatures found' verify ours ha-sidecar

succeeds "the checksums verify" verify_list ours
refuses "the checksums fail with another key" "$mismatch" verify_list other
succeeds "the checksums match all files" diff checksums.txt <(sha256sum -- * | grep -v ' checksums.txt')
echo "# changed" >>ha-sidecar-cluster.yaml
refuses "a changed file fails" 'cluster.yaml: FAILED' sha256sum --check checksums.txt
sha256sum ha-sidecar-cluster.yaml >checksums.txt
refuses "changed checksums fail" "$mismatch" verify_list ours
echo "$passed passed, 0 failed"
