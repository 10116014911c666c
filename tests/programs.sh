#!/usr/bin/env bash
# Installs the programs that the tests run and Debian lacks, and prints the path of each.
# They go to $STEAD_TEST_PROGRAMS, by default target/programs. Needs micromamba, except for Pebble and BuildKit, which need
# Go, and for aioquic and the Cargo subcommands.
set -euo pipefail
cd "$(dirname "$0")/.."
declare -A packages=(
  [buildctl]=buildkit=0.35.0 [buildkitd]=buildkit=0.35.0
  [cargo-nextest]=cargo-nextest=0.9.132 [cargo-semver-checks]=cargo-semver-checks=0.51.0
  [caddy]=caddy=2.11.2 [consul]=consul=1.7.3 [docker]=docker-cli [docker-compose]=docker-compose=5.5.1 [nomad]=nomad=1.11.3
  [actionlint]=actionlint=1.7.12 [lychee]=lychee=0.23.0 [mdbook]=mdbook=0.5.2
  [gitea]=gitea=1.25.5 [postgres]=postgresql=18 [ntfy]=ntfy=2.21.0 [syncthing]=syncthing=2.0.15
  [pebble]=pebble=2.10.3 [pebble-challtestsrv]=pebble=2.10.3 [prometheus]=prometheus=2.34.0
  [python-aioquic]=aioquic=1.10.0 [rclone]=rclone [restic]=restic=0.18.1 [traefik]=traefik=3.7.1 [vault]=vault=2.0.1
  # Directories of image layers, each with the revision of its recipe in tests/catalog/layers.sh.
  [actual-layers]=actual-layers=1 [gitea-layers]=gitea-layers=1 [home-assistant-layers]=home-assistant-layers=1
  [miniflux-layers]=miniflux-layers=1 [n8n-layers]=n8n-layers=1 [ntfy-layers]=ntfy-layers=1
  [syncthing-layers]=syncthing-layers=1 [wordpress-layers]=wordpress-layers=1
)
root=$(realpath -m "${STEAD_TEST_PROGRAMS:-${CARGO_TARGET_DIR:-target}/programs}")
mkdir -p "$root"

require() { command -v "$1" >/dev/null || { echo "$1 is not installed" >&2; return 1; }; }

# Installations share micromamba's package cache, so they run one at a time.
from_conda() {
  require micromamba &&
    flock --close "$root/lock" micromamba create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge "$package"
}

# The program is a Python that has the package.
from_pypi() {
  python3 -m venv "$prefix" && "$prefix/bin/pip" install --quiet --disable-pip-version-check "${package/=/==}" &&
    ln -s python3 "$prefix/bin/$program"
}

# An optimized build would take longer than all runs of the program.
from_crates() {
  env -u CARGO_TARGET_DIR CARGO_PROFILE_DEV_DEBUG=0 CARGO_INCREMENTAL=0 \
    cargo install --quiet --locked --debug --config 'profile.dev.package."*".opt-level=0' --root "$prefix" "${package/=/@}"
}

# `go install` rejects a module with `exclude` directives. The programs are static, so that they run in any image.
build_buildkit() {
  local module=github.com/moby/buildkit@v${package#*=}
  require go && go mod download "$module" &&
    CGO_ENABLED=0 go build -C "$(go env GOMODCACHE)/$module" -mod=readonly -gcflags='all=-N -l -dwarf=false' -ldflags='-s -w' \
      -o "$prefix/bin/" ./cmd/buildkitd ./cmd/buildctl
}

install_package() {
  case $package in
    *-layers=*) bash tests/catalog/layers.sh "${program%-layers}" "$prefix/bin/$program" ;;
    aioquic=*) from_pypi ;;
    buildkit=*) build_buildkit ;;
    # Debian's Pebble has no renewal information (ARI), and conda-forge's package of that name is another program.
    pebble=*) require go && GOBIN=$prefix/bin go install "github.com/letsencrypt/pebble/v2/cmd/...@v${package#*=}" ;;
    cargo-nextest=*) from_conda || from_crates ;;
    cargo-semver-checks=*) from_crates ;;
    *) from_conda ;;
  esac
}

for program in "$@"; do
  package=${packages[$program]:?programs.sh: unknown program $program}
  prefix=$root/${package/=/-}
  if [ ! -e "$prefix/installed" ]; then
    (
      flock 9
      if [ -e "$prefix/installed" ]; then exit; fi
      rm -rf "$prefix"
      install_package >&2 9>&- || exit
      touch "$prefix/installed"
    ) 9>"$prefix.lock"
  fi
  echo "$prefix/bin/$program"
done
