# Sourced by the tests of systemd/release: a private keyring, a web server on loopback for $site, and assertions.
# shellcheck shell=bash
set -euo pipefail
cd "$(dirname "$0")/../.."
steps=$PWD/systemd/release
work=$(mktemp -d)
site=$work/site
export GNUPGHOME=$work/gnupg DPKG_DEB_COMPRESSOR_TYPE=none LC_ALL=C no_proxy=127.0.0.1
mkdir -m 700 "$GNUPGHOME" "$site"

coproc python3 -u -m http.server --bind 127.0.0.1 --directory "$site" 0 2>/dev/null
server=$!
trap 'kill $server; gpgconf --kill gpg-agent; rm -rf "$work"' EXIT
read -r -t 60 _ _ _ _ _ port _ <&"${COPROC[0]}"
url=http://127.0.0.1:$port
for name in release other; do
  gpg --quiet --batch --passphrase '' --quick-generate-key $name@stead.invalid ed25519 sign never
done

expect() { # DESCRIPTION STATUS TEXT COMMAND... : the output stays in $output
  local status=0
  output=$("${@:4}" 2>&1) || status=$?
  if [[ $status != "$2" || $output != *"$3"* ]]; then
    printf 'FAILED: %s\nexpected status %s and "%s", got %s and:\n%s\n' "$1" "$2" "$3" $status "$output" >&2
    exit 1
  fi
  echo "ok: $1"
}

stand_in() { cc "-DVERSION=\"$2\"" -o "$1" tests/release/stand-in.c "${@:3}"; } # FILE VERSION [CC_FLAG...]
sign() { expect "signed by $1" 0 'Good signature' bash "$steps/repository.sh" "$site" "$url" "$1@stead.invalid"; }
save() { rm -rf "$work/saved" && cp -r "$site" "$work/saved"; }
restore() { cp "$work"/saved/* "$site"; }
corrupt() { printf 'changed' | dd of="$1" bs=1 seek=1000 conv=notrunc status=none; } # FILE : keeps the size

# Runs a shell block of the guide in an empty directory, without a terminal and without sudo.
documented() { # HEADING
  local commands
  commands=$(sed -n "/^## $1\$/,/^## /p" docs/guides/downloads.md | awk '/^```/ { inside = !inside; next } inside')
  (cd "$(mktemp -d -p "$work")" && RELEASE_URL=$url setsid --wait bash -e -o pipefail -c "${commands//sudo /}")
}
