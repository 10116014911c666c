#!/usr/bin/env bash
# Installs the programs from conda-forge that the tests run, and prints the path of each. Without arguments, installs all.
# They go to $STEAD_TEST_PROGRAMS, by default target/programs. Needs micromamba, unless they are already there.
set -euo pipefail
cd "$(dirname "$0")/.."
declare -A packages=(
  [consul]=consul=1.7.3 [docker]=docker-cli [nomad]=nomad=1.11.3 [prometheus]=prometheus=2.34.0
  [rclone]=rclone [traefik]=traefik=3.7.1 [vault]=vault=2.0.1
)
root=$(realpath -m "${STEAD_TEST_PROGRAMS:-${CARGO_TARGET_DIR:-target}/programs}")
mkdir -p "$root"
if [ $# = 0 ]; then set -- "${!packages[@]}"; fi
for program in "$@"; do
  package=${packages[$program]:?programs.sh: unknown program $program}
  prefix=$root/${package/=/-}
  if [ ! -e "$prefix/installed" ]; then
    command -v micromamba >/dev/null || { echo "micromamba is not installed" >&2; exit 1; }
    (
      flock 9
      if [ -e "$prefix/installed" ]; then exit; fi
      rm -rf "$prefix"
      micromamba create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge "$package" >&2 9>&-
      touch "$prefix/installed"
    ) 9>"$root/lock"
  fi
  echo "$prefix/bin/$program"
done
