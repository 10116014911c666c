#!/usr/bin/env bash
# Installs the programs that the tests run and Debian lacks, and prints the path of each. Without arguments, installs all.
# They go to $STEAD_TEST_PROGRAMS, by default target/programs. Needs micromamba, and Go for Pebble, unless they are there.
set -euo pipefail
cd "$(dirname "$0")/.."
declare -A packages=(
  [caddy]=caddy=2.11.2 [consul]=consul=1.7.3 [docker]=docker-cli [docker-compose]=docker-compose=5.5.1 [nomad]=nomad=1.11.3
  [ntfy]=ntfy=2.21.0
  [pebble]=pebble=2.10.3 [pebble-challtestsrv]=pebble=2.10.3 [prometheus]=prometheus=2.34.0
  [rclone]=rclone [restic]=restic=0.18.1 [traefik]=traefik=3.7.1 [vault]=vault=2.0.1
)
root=$(realpath -m "${STEAD_TEST_PROGRAMS:-${CARGO_TARGET_DIR:-target}/programs}")
mkdir -p "$root"

install_package() {
  local package=$1 prefix=$2 tool=micromamba
  # Debian's Pebble has no renewal information (ARI), and conda-forge's package of that name is another program.
  if [[ $package == pebble=* ]]; then tool=go; fi
  command -v $tool >/dev/null || { echo "$tool is not installed" >&2; exit 1; }
  if [ $tool = go ]; then
    GOBIN=$prefix/bin go install "github.com/letsencrypt/pebble/v2/cmd/...@v${package#*=}"
  else
    micromamba create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge "$package"
  fi
}

if [ $# = 0 ]; then set -- "${!packages[@]}"; fi
for program in "$@"; do
  package=${packages[$program]:?programs.sh: unknown program $program}
  prefix=$root/${package/=/-}
  if [ ! -e "$prefix/installed" ]; then
    (
      flock 9
      if [ -e "$prefix/installed" ]; then exit; fi
      rm -rf "$prefix"
      install_package "$package" "$prefix" >&2 9>&-
      touch "$prefix/installed"
    ) 9>"$root/lock"
  fi
  echo "$prefix/bin/$program"
done
