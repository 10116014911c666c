# Sourced by the steps of release.sh. Sets $root, the checkout, and $work, a directory that is deleted on exit.
# shellcheck shell=bash
set -euo pipefail
shopt -s inherit_errexit nullglob
umask 022
export LC_ALL=C.UTF-8
root=$(realpath "$(dirname "${BASH_SOURCE[0]}")/../..")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

fail() { # MESSAGE [HINT]
  echo "${0##*/}: $1" >&2
  if [ $# -gt 1 ]; then echo "hint: $2" >&2; fi
  exit 1
}

# Prints the header of the calling script.
usage() {
  sed -n '1d; /^#/!q; s/^# \?//p' "$0" >&2
  exit 2
}

source_version() { sed -n '/^\[workspace.package\]/,/^$/s/^version = "\(.*\)"/\1/p' "$root/Cargo.toml"; }

# Prints the URL without a trailing slash. The allowed characters need no escaping in sh, sed, Markdown or APT's sources.
base_url() { # URL
  [[ $1 =~ ^https?://[A-Za-z0-9.-]{1,253}(:[0-9]{1,5})?(/[A-Za-z0-9._~/-]{0,255})?$ ]] ||
    fail "invalid URL ${1@Q}: expected http(s)://HOST[:PORT][/PATH], of letters, digits and . _ ~ -"
  echo "${1%/}"
}

# Prints the fingerprint of the only secret key that matches, after a test signature.
signing_key() { # KEY
  local found
  found=$(gpg --batch --with-colons --list-secret-keys -- "$1" 2>/dev/null | awk -F: '$1 == "sec" { getline; print $10 }') || true
  [[ -n $1 && $found =~ ^[0-9A-F]+$ ]] ||
    fail "invalid key ${1@Q}: expected exactly one secret key to match" "pass a fingerprint from 'gpg --list-secret-keys'"
  gpg --batch --local-user "$found" --detach-sign </dev/null >/dev/null ||
    fail "failed to sign with the key $found" "check that the key is unlocked and has not expired"
  echo "$found"
}

# Prints the kernel's name of a Debian architecture.
machine_of() {
  case $1 in
    amd64) echo x86_64 ;;
    arm64) echo aarch64 ;;
    *) fail "invalid architecture ${1@Q}: expected amd64 or arm64" ;;
  esac
}
