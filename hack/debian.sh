#!/usr/bin/env bash
# debian.sh FOLDER PACKAGE...: unpacks packages and all that they depend on into FOLDER, a root filesystem
# for test machines. No package script runs, so this machine gets no service, user or setting.
set -euo pipefail
root=$(realpath -m "$1")
shift
if [ -e "$root" ]; then
  echo "$root exists: remove it, or name a new folder" >&2
  exit 1
fi
work=$(mktemp -d)
trap 'rm -rf "$work" "$root.partial"' EXIT
echo "unpacking $* from the distribution's packages"
mkdir -p "$work"/{lists,archives}/partial
touch "$work/status"
apt=(apt-get -qq -o Dir::State::lists="$work/lists" -o Dir::State::status="$work/status" -o Dir::Cache="$work" -o APT::Sandbox::User=root)
"${apt[@]}" update
"${apt[@]}" install --yes --download-only --no-install-recommends "$@"
for folder in bin sbin lib lib64; do
  mkdir -p "$root.partial/usr/$folder"
  ln -s "usr/$folder" "$root.partial/$folder"
done
for package in "$work"/archives/*.deb; do
  dpkg-deb --fsys-tarfile "$package" | tar -x --keep-directory-symlink --exclude='./usr/share/doc' --exclude='./usr/share/man' --exclude='./usr/share/locale' -C "$root.partial"
done
touch "$root.partial"
mv "$root.partial" "$root"
