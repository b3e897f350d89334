#!/usr/bin/env bash
# needs.sh TARGET [SCENARIO]: prints, on one line, what this machine lacks for a make target and how to get it, or
# nothing. Runs before anything is built. make test needs only Go: see left-out.sh.
# The TARGET of make suite NAME=x is suite-x, and that of make bench NAME=x is bench-x.
set -uo pipefail
target=${1:-demo}
goal=${target/-/ NAME=}${2:+ SCENARIO=$2}
if [[ $target = demo && ! "${2:-}" =~ ^(|three-faults|node-down|partition|any-driver|pulled-cord|real)$ ]]; then
  echo "there is no scenario \"$2\": use three-faults, node-down, partition, any-driver, pulled-cord or real, or none"
  exit
fi
lacks=()
instead=
if [[ $target = demo && "$(uname -s)" = Linux ]]; then
  [ "$goal" = demo ] || instead=". make demo alone needs no privileges"
elif [[ $target = demo ]]; then
  instead=". To watch a recorded run instead, open docs/demo.svg in a browser"
fi
if [ "$target" = suite-kernel ]; then
  grep -qsx VERSION_CODENAME=bookworm /etc/os-release && [ "$(uname -m)" = x86_64 ] ||
    lacks+=("Debian 12 on x86-64, whose packages have both kernels: run it in a container of golang:1.27-bookworm, which needs no privileges")
elif [[ "$target" =~ ^(demo|recording)$ && -z "${2:-}" ]]; then
  # The default scene mounts only where it can.
  [ "$(uname -s)" = Linux ] || lacks+=("Linux: run it in a container of golang:1.27, which needs no privileges")
elif [ "$target" != unit ] && [ "$target" != test ]; then
  if [ "$(uname -s)" != Linux ]; then
    echo "make $goal needs Linux, root and /dev/fuse: its CSI driver really mounts$instead"
    exit
  fi
  effective=$(awk '$1 == "CapEff:" {print $2}' /proc/self/status)
  # Mounting needs CAP_SYS_ADMIN.
  if [ $((0x$effective >> 21 & 1)) = 0 ]; then
    lacks+=("root, since its CSI driver really mounts: run sudo env \"PATH=\$PATH\" make $goal")
  fi
  if [ ! -e /dev/fuse ]; then
    lacks+=("/dev/fuse: run modprobe fuse, or start the container with --device=/dev/fuse")
  fi
fi
command -v "${GO:-go}" >/dev/null || lacks+=("Go 1.27 on the PATH")
case $target in
  suite-before-merge | suite-integration) race=1 ;;
  test | unit) race=${RACE:-} ;;
  *) race= ;;
esac
if [ -n "$race" ]; then
  command -v "${CC:-cc}" >/dev/null || command -v gcc >/dev/null || lacks+=("a C compiler, for the race detector: install gcc")
fi
if [[ "$target" =~ ^(suite-before-merge|suite-smoke|suite-integration|suite-e2e|suite-lifecycle|bench-monitor)$ ]]; then
  [ -e /dev/loop-control ] || lacks+=("loop devices: run modprobe loop, or start the container with --privileged")
  # With apt-get, make installs them.
  type mkfs.ext4 mkfs.xfs >/dev/null 2>&1 || command -v apt-get >/dev/null || lacks+=("mkfs.ext4 and mkfs.xfs: install e2fsprogs and xfsprogs")
fi
if [[ "$target" =~ ^(suite-before-merge|suite-smoke|suite-e2e|suite-outage|bench-rack|suite-versions)$ || "${2:-}" = any-driver ]]; then
  [ -x /usr/sbin/fence_redfish ] || command -v apt-get >/dev/null || lacks+=("/usr/sbin/fence_redfish: install fence-agents-redfish or fence-agents")
fi
if [[ "$target" =~ ^(suite-before-merge|suite-e2e)$ ]]; then
  command -v promtool >/dev/null || command -v apt-get >/dev/null || lacks+=("promtool on the PATH: install Prometheus")
  command -v prometheus >/dev/null || command -v apt-get >/dev/null || lacks+=("prometheus on the PATH: install Prometheus")
fi
if [[ "$target" =~ ^(suite-ceph|suite-real|suite-cgroup-v2|suite-chaos|bench-power|bench-three-machines|bench-cnpg|suite-conformance|suite-versions|images)$ || "${2:-}" =~ ^(pulled-cord|real)$ ]]; then
  [ -e /dev/loop-control ] || lacks+=("loop devices: run modprobe loop, or start the container with --privileged")
  type apt-get dpkg-deb >/dev/null 2>&1 || lacks+=("Debian or Ubuntu, whose packages the nodes are made of")
  command -v nsenter >/dev/null || lacks+=("nsenter: install util-linux")
  [ -w /sys/fs/cgroup/freezer ] || [ -w /sys/fs/cgroup/cgroup.procs ] || lacks+=("a writable /sys/fs/cgroup: start the container with --privileged")
fi
if [[ $target = suite-ceph ]]; then
  grep -qsx VERSION_CODENAME=bookworm /etc/os-release || lacks+=("Debian 12, whose Ceph it runs: use a privileged container of golang:1.27-bookworm")
fi
if [[ "$target" =~ ^(suite-ceph-kernel|suite-cgroup-v2)$ ]]; then
  [ -e /dev/net/tun ] || lacks+=("/dev/net/tun: run modprobe tun, or start the container with --privileged")
  type ip nsenter >/dev/null 2>&1 || lacks+=("ip and nsenter: install iproute2 and util-linux")
fi
if [[ "$target" =~ ^(suite-ceph-kernel|suite-iscsi|suite-cgroup-v2)$ ]]; then
  [ "$(grep -s ^VERSION_CODENAME= /etc/os-release) $(uname -m)" = "VERSION_CODENAME=bookworm x86_64" ] ||
    lacks+=("Debian 12 on x86-64, whose kernel it boots: use a privileged container of golang:1.27-bookworm")
fi
if [ "$target" = suite-versions ] && [ -z "${MICROMAMBA:-}" ]; then
  lacks+=("micromamba on the PATH, since the older versions come from conda-forge")
fi
[ ${#lacks[@]} = 0 ] || (IFS=';'; echo "make $goal needs ${lacks[*]}$instead" | sed 's/;/; it needs /g')
