# Sourced by run.sh: builds the releases that the parts `install` and `upgrade` use.
# shellcheck shell=bash

# Writes a release of the binary under test, signed with a temporary key.
release_site() ( # DIRECTORY
  bash tests/packages.sh repository
  export GNUPGHOME=${work:?}/gnupg
  mkdir -m 700 "$GNUPGHOME"
  trap 'gpgconf --kill gpg-agent' EXIT
  gpg --batch --quiet --passphrase '' --quick-generate-key test@stead.invalid ed25519 sign never
  install -D "${stead:?}" "$1/stead-linux-amd64"
  DPKG_DEB_COMPRESSOR_TYPE=none bash systemd/package.sh "$stead" "$1"
  bash systemd/release/repository.sh "$1" http://127.0.0.1:8000 test@stead.invalid
)

patch_binary() { # TEXT REPLACEMENT COPY : both texts have the same length
  LC_ALL=C sed "s|$1|$2|g" "$stead" >"$3"
  chmod 755 "$3"
  if cmp -s "$stead" "$3"; then echo "failed to find \"$1\" in the binary" >&2; exit 1; fi
}

# Writes each of these versions as a binary NAME and as a package NAME.deb:
#
#   old     0.3.0, with the package scripts of that release
#   stead   the binary under test
#   hangs   its agent runs and replaces the proxy, but never reports to systemd that it has started
#   exits   the binary installs a unit with an invalid flag, and the package has a truncated binary
release_versions() { # DIRECTORY
  local old tree=$work/package
  local -x DPKG_DEB_COMPRESSOR_TYPE=none
  old=$(bash tests/released.sh 0.3.0)
  machine_binary "$old" "$1/old"
  git archive --prefix=old/ a08eabb | tar --extract --directory "$work"
  bash "$work/old/systemd/package.sh" "$1/old" "$work/old"
  mv "$work"/old/*.deb "$1/old.deb"

  machine_package "$1"
  patch_binary NOTIFY_SOCKET NOTIFY_BROKEN "$1/hangs"
  patch_binary 'bin/stead agent -config' 'bin/stead agent -broken' "$1/exits"
  dpkg-deb --raw-extract "$1/stead.deb" "$tree"
  cp "$1/hangs" "$tree/usr/bin/stead"
  dpkg-deb --build "$tree" "$1/hangs.deb"
  truncate --size=1M "$tree/usr/bin/stead"
  dpkg-deb --build "$tree" "$1/exits.deb"
}
