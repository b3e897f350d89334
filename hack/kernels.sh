#!/usr/bin/env bash
# kernels.sh FOLDER: unpacks QEMU, Debian 12's kernels and the storage programs of the guests of test/kit/qemu into FOLDER.
set -euo pipefail
root=$1
"$(dirname "$0")/debian.sh" "$root" qemu-system-x86 linux-image-amd64 linux-image-6.12-amd64 kmod xz-utils udev dash util-linux mount \
  nftables open-iscsi multipath-tools sg3-utils dmsetup lvm2 cryptsetup-bin nfs-kernel-server rpcbind netbase e2fsprogs xfsprogs iproute2
libraries=$root/usr/lib/x86_64-linux-gnu
# The unpacked programs run with their own libraries.
loader=("$libraries/ld-linux-x86-64.so.2" --library-path "$libraries")
for modules in "$root"/lib/modules/*; do
  # The guest has none of this hardware. The other modules are decompressed here, which is much faster than in the guest.
  rm -rf "$modules"/kernel/{sound,drivers/{gpu,iio,media,staging,usb}}
  find "$modules/kernel/drivers/net" -type f ! -name 'virtio_net.*' ! -name 'net_failover.*' ! -name 'veth.*' -delete
  find "$modules" -name '*.ko.xz' -exec "${loader[@]}" "$root/usr/bin/xz" --decompress {} +
  "${loader[@]}" --argv0 depmod "$root/bin/kmod" --basedir "$root" "${modules##*/}"
done
touch "$root/complete"
