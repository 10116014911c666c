#!/bin/sh
# Downloads stead, verifies its signature and checksum, and runs `sudo stead setup` with this script's arguments:
#
#   curl -fsSL @URL@/install.sh | sh -s -- [FLAG...]
#
# STEAD_URL selects a mirror. The files must be signed with the key @FINGERPRINT@.

# The shell parses up to the closing brace first, so a truncated script runs nothing.
{
  set -eu
  url=${STEAD_URL:-@URL@}
  key='@KEY@'
  max_text_mb=1
  max_binary_mb=2048
  timeout_seconds=30

  has() { command -v "$1" >/dev/null; }
  is_root() { grep -q '^Uid:[[:space:]]0[[:space:]]' /proc/self/status; }
  is_piped_to_sudo_rs() { [ ! -t 0 ] && grep -qs ^sudo /proc/$PPID/comm && /proc/$PPID/exe --version 2>&1 | grep -q sudo-rs; }

  fail() { # MESSAGE HINT
    printf 'install.sh: %s; nothing was installed\nhint: %s\n' "$1" "$2" >&2
    exit 1
  }

  binary_name() {
    case $(uname -sm) in
      'Linux x86_64') echo stead-linux-amd64 ;;
      'Linux aarch64') echo stead-linux-arm64 ;;
      *) fail "unsupported system $(uname -sm)" "stead needs Linux on x86-64 or arm64" ;;
    esac
  }

  download() { # NAME MAX_MB
    (
      ulimit -f $(($2 * 2048))
      trap '' XFSZ
      if has curl; then
        curl -fsSL --retry 2 --connect-timeout $timeout_seconds --speed-time $timeout_seconds -o "$work/$1" "${url%/}/$1"
      else
        # Debian's BusyBox crashes on -T, so wget keeps its default timeout.
        wget -q -t 3 -O "$work/$1" "${url%/}/$1"
      fi
    ) || fail "failed to download ${url%/}/$1" "check the network (github.com needs IPv4), the package ca-certificates, and the free space in ${work%/*}"
  }

  # APT depends on gpgv up to Debian 12 and on Ubuntu, and on sqv since Debian 13.
  verify_signature() {
    echo "$key" | base64 -d >"$work/key.gpg"
    if has gpgv; then set -- gpgv --homedir "$work"; else set -- sqv; fi
    "$@" --keyring "$work/key.gpg" "$work/SHA256SUMS.asc" "$work/SHA256SUMS" >"$work/log" 2>&1 || {
      cat "$work/log" >&2
      fail "failed to verify the signature of SHA256SUMS" "check the host's clock and retry; do not use files that fail again"
    }
  }

  case $url in
    http://* | https://*) ;;
    *) fail "invalid STEAD_URL: expected http:// or https://" "set it to the address of a release, or unset it" ;;
  esac
  has curl || has wget || fail "neither curl nor wget is installed" "install the packages curl and ca-certificates"
  has gpgv || has sqv || fail "neither gpgv nor sqv is installed" "install the package gpgv, or GnuPG"
  name=$(binary_name)

  # In a pipeline, standard input is this script, and setup would proceed without its prompt.
  input=/dev/null
  if (: </dev/tty) 2>/dev/null; then input=/dev/tty; fi
  if [ $input = /dev/tty ] && is_piped_to_sudo_rs; then
    case "$* " in
      *'-yes '* | *'-dry-run '*) input=/dev/null ;;
      *) fail "sudo-rs passes no input to a piped script" "pipe the script to sh without sudo, which it calls itself" ;;
    esac
  fi

  # /tmp is often in memory, or mounted with noexec.
  work=$(mktemp -d "${TMPDIR:-/var/tmp}/stead.XXXXXXXX")
  trap 'rm -rf "$work"' EXIT
  trap 'exit 1' HUP INT TERM

  echo "Downloading ${url%/}/$name"
  download SHA256SUMS $max_text_mb
  download SHA256SUMS.asc $max_text_mb
  verify_signature
  expected=$(grep "  $name\$" "$work/SHA256SUMS") || fail "the release has no $name" "build stead from source"
  download "$name" $max_binary_mb
  [ "$(cd "$work" && sha256sum "$name")" = "$expected" ] ||
    fail "$name does not match its signed checksum" "retry, in case a release was being published; do not use files that fail again"

  mv "$work/$name" "$work/stead"
  chmod 755 "$work/stead"
  version=$("$work/stead" version) ||
    fail "failed to run the binary" "if ${work%/*} is mounted with noexec, set TMPDIR to another directory"
  echo "Verified $version"

  set -- "$work/stead" setup "$@"
  if ! is_root && has sudo; then set -- sudo "$@"; fi
  "$@" <$input
}
