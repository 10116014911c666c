#!/usr/bin/env bash
# Boots a VM (systemd, cgroup v2) and runs test scripts in it as root. A failed part does not stop the others.
#
#   run.sh [STEAD_BINARY [PART…]]     default: the output of `cargo build --release`, and all parts
#
# The part `host` runs inside.sh, and the others run the script of their name.
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/vm/machine.sh
. tests/vm/releases.sh
all=(host containers compose ingress backup fencing mesh manual install ubuntu-defaults upgrade orders shutdown user-namespaces arm64)
parts=("${@:2}")
if [ ${#parts[@]} = 0 ]; then parts=("${all[@]}"); fi
for part in "${parts[@]}"; do
  [[ " ${all[*]} " == *" $part "* ]] || { echo "invalid part $part: expected one of ${all[*]}" >&2; exit 2; }
done

# Puts the files that a part needs into $srv, the VM's /srv.
prepare() { # PART
  case $1 in
    host | orders) machine_package "$srv" ;;
    manual)
      base_mirror gcc,libc6-dev,libseccomp-dev,make,pkg-config,mmdebstrap,curl,ca-certificates,nginx-light "$srv/mirror"
      mkdir "$srv/clone"
      git ls-files -z | xargs -0 cp --parents --no-dereference --target-directory "$srv/clone"
      ;;
    install)
      base_mirror git,openssh-client,ca-certificates "$srv/mirror"
      release_site "$srv/site"
      cp docs/guides/downloads.md "$srv"
      ;;
    ubuntu-defaults) release_site "$srv/site" ;;
    upgrade) release_versions "$srv" ;;
    user-namespaces)
      bash tests/packages.sh test
      bash tests/user-namespaces/images.sh "$srv/images"
      cp tests/user-namespaces/acceptance.sh "$srv"
      ;;
  esac
}

run_part() { # STEAD_BINARY PART
  local binary=$1 script=tests/vm/${2/#host/inside}.sh
  if [ "$2" = arm64 ]; then
    bash tests/packages.sh vm-arm64
    binary=${STEAD_VM_ARM64_BINARY:-$(bash systemd/build.sh --arm64 --static)}
    distribution=debian-12-arm64
  fi
  if [ "$2" = ubuntu-defaults ]; then distribution=ubuntu-like; fi
  machine_begin "$binary"
  overlay=$work/overlay srv=$work/overlay/srv
  mkdir -p "$srv"
  prepare "$2"
  machine_disk "$script"
  machine_run
  case $2 in
    containers) machine_run cgroup_disable=memory ;;
    compose) machine_run ;;
    shutdown) for _ in 2 3; do machine_run; done ;;
    upgrade)
      machine_run
      machine_disk "$script"
      machine_run stead.method=package
      ;;
  esac
}

failures=()
# A condition around the subshell would turn `set -e` off inside it.
set +e
for part in "${parts[@]}"; do
  began=$SECONDS
  (set -e; run_part "${1:-}" "$part")
  if [ $? = 0 ]; then result=passed; else result=failed failures+=("$part"); fi
  echo "part $part $result after $((SECONDS - began)) s"
done
if [ ${#failures[@]} != 0 ]; then echo "failed parts: ${failures[*]}" >&2; exit 1; fi
