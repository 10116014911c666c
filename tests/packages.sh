#!/usr/bin/env bash
# Installs the missing Debian packages for each purpose: build, image (examples/image.sh), test (the whole suite), vm and vm-arm64 (tests/vm),
# docker (the full tier), lint (.ci/run), arm64 (cross-compiling on x86-64), bench (the programs that the benchmarks compare with),
# static and static-arm64 (systemd/build.sh --static), release (systemd/release), repository (only its signing step).
set -euo pipefail
wanted=()
for what in "$@"; do
  case $what in
    build) wanted+=(gcc libc6-dev libseccomp-dev make pkg-config) ;;
    image) wanted+=(mmdebstrap curl ca-certificates) ;;
    test) wanted+=(busybox-static containernetworking-plugins docker-registry skopeo umoci apache2-utils iproute2 iptables nftables haproxy nginx-light redis-server prometheus
      curl git jq procps psmisc python3 python3-venv strace tar gzip zstd xz-utils zsh fish sqlite3 btrfs-progs postgresql mariadb-server-core mariadb-client e2fsprogs xfsprogs
      openssh-client openssh-server openssh-sftp-server sudo python3-aiosmtpd wireguard-go wireguard-tools tcpdump hcloud-cli python3-jsonschema attr lintian
      default-jdk-headless qemu-system-x86 binutils-x86-64-linux-gnu apt-utils gpg gpg-agent gpgv sqv wget libssl-dev libzstd-dev zlib1g-dev pngquant
      knot knot-dnsutils s6 nghttp2-client python3-docker python3-grpcio python3-websockets chromium-headless-shell python3-psycopg2 python3-redis fonts-inter fonts-jetbrains-mono) ;;
    # Debian's package conflicts with Docker's own.
    docker) wanted+=(dnsmasq-base dbus systemd); command -v dockerd >/dev/null || wanted+=(docker.io) ;;
    lint) wanted+=(g++ git python3-venv shellcheck) ;;
    arm64) wanted+=(gcc-aarch64-linux-gnu libc6-dev-arm64-cross libseccomp-dev:arm64 libgcc-s1:arm64 qemu-user) ;;
    static) wanted+=(libssl-dev libzstd-dev zlib1g-dev) ;;
    static-arm64) wanted+=(libc6-dev:arm64 libssl-dev:arm64 libzstd-dev:arm64 zlib1g-dev:arm64) ;;
    repository) wanted+=(apt-utils gpg gpg-agent gpgv) ;;
    release) wanted+=(binutils git pngquant python3 xz-utils) ;;
    vm) wanted+=(mmdebstrap qemu-system-x86 e2fsprogs cpio kmod zstd) ;;
    vm-arm64) wanted+=(qemu-system-arm) ;;
    bench) wanted+=(busybox-static skopeo docker.io docker-registry podman etcd-server curl containernetworking-plugins crun iptables iproute2 procps util-linux
      haproxy nginx-light nghttp2-client wrk wireguard-go wireguard-tools iperf3 rsync) ;;
    *) echo "packages.sh: unknown purpose $what" >&2; exit 2 ;;
  esac
  # Debian's runc conflicts with Docker's containerd.io.
  if [[ $what == test ]] && ! PATH=$PATH:/usr/sbin command -v runc >/dev/null; then wanted+=(runc); fi
  # Debian's npm conflicts with the Node packages of other repositories.
  if [[ $what == test || $what == lint ]] && ! command -v npm >/dev/null; then wanted+=(nodejs npm); fi
done
missing=()
for package in "${wanted[@]}"; do
  # An unqualified name must not match the same package of a foreign architecture.
  case $package in *:*) foreign=${package#*:} ;; *) foreign= ;; esac
  dpkg-query --show --showformat='${Architecture} ${Status}\n' "$package" 2>/dev/null |
    grep -Eq "^(all|${foreign:-$(dpkg --print-architecture)}) .*ok installed" || missing+=("$package")
done
if [ ${#missing[@]} = 0 ]; then echo "nothing to install"; exit 0; fi
if [ "$(id -u)" != 0 ]; then exec sudo bash "$0" "$@"; fi
echo "installing: ${missing[*]}"
# Do not start the packages' services: the tests start their own instances on other ports.
policy=/usr/sbin/policy-rc.d
if [ ! -e $policy ]; then
  printf '#!/bin/sh\nexit 101\n' >$policy
  chmod +x $policy
  trap 'rm -f $policy' EXIT
fi
export DEBIAN_FRONTEND=noninteractive
if [[ ${missing[*]} == *:arm64* ]]; then dpkg --add-architecture arm64; fi
apt-get update -qq
apt-get install -y -qq --no-install-recommends "${missing[@]}" >/dev/null
