#!/usr/bin/env bash
# Usage: released.sh [--cached] VERSION
# Prints the path of a debug binary of a released version, for the tests of live upgrades. Builds it from the released commit
# once, into $STEAD_TEST_RELEASES, by default target/releases. $STEAD_TEST_BEFORE is used instead if it has that version.
# Exits with 69 if the commit is missing, or with --cached, if the binary is.
set -euo pipefail
cd "$(dirname "$0")/.."
declare -A commits=(["0.1.0"]=deb19d0 ["0.2.0"]=1796417 ["0.3.0"]=a08eabb ["0.4.0"]=9d2a7fe)
may_build=true
if [ "${1:-}" = --cached ]; then may_build=false; shift; fi
version=${1:?usage: released.sh [--cached] VERSION}
commit=${commits[$version]:?invalid version: expected one of ${!commits[*]}}
root=$(realpath -m "${STEAD_TEST_RELEASES:-${CARGO_TARGET_DIR:-target}/releases}")
binary=$root/$version/stead

unavailable() { echo "needs the released commit $commit$1" >&2; exit 69; }

if [ -n "${STEAD_TEST_BEFORE:-}" ]; then
  reported=$("$STEAD_TEST_BEFORE" version)
  if [[ $reported == "stead v$version"* ]]; then binary=$(realpath "$STEAD_TEST_BEFORE"); fi
fi
if [ ! -x "$binary" ]; then
  $may_build || unavailable ", built with tests/released.sh $version"
  git cat-file -e "$commit^{commit}" 2>/dev/null || unavailable "; hint: run git fetch --unshallow"
  mkdir -p "$root/$version"
  exec 9>"$root/lock"
  flock 9
  if [ ! -x "$binary" ]; then
    # Inside this checkout, Cargo would apply its workspace and its configuration.
    source=$(mktemp -d)
    trap 'rm -rf "$source"' EXIT
    git archive "$commit" | tar --extract --touch --directory "$source"
    (cd "$source" && CARGO_TARGET_DIR=$root/build CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false cargo build --locked --bin stead) >&2 9>&-
    mv "$root/build/debug/stead" "$binary"
    rm -rf "$root/build"
  fi
fi
echo "$binary"
