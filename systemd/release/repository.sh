#!/usr/bin/env bash
# Signs a release: repository.sh DIRECTORY URL KEY
#
# DIRECTORY has binaries named stead-linux-ARCHITECTURE, Debian packages, or both, and will be served at URL. KEY is a secret
# key of gpg. Adds a flat APT repository, the install script, and signed checksums of the files outside subdirectories.
# shellcheck source=systemd/release/common.sh
. "$(dirname "$0")/common.sh"
[ $# = 3 ] || usage
url=$(base_url "$2")
key=$(signing_key "$3")
cd "$1" || exit
payload=(stead-linux-* stead_*.deb)
[ ${#payload[@]} -gt 0 ] || fail "$1 has no binary and no package" "run binaries.sh first"

sign() { gpg --batch --yes --local-user "$key" --digest-algo SHA512 --armor "$@"; }
public_key() { gpg --batch --export-options export-minimal "$@" --export "$key"; }

write_apt_repository() {
  local hashes=(--no-md5 --no-sha1 --no-sha512) release
  # apt-ftparchive skips a package that it cannot read, and still succeeds.
  for package in *.deb; do dpkg-deb --info "$package" >/dev/null; done
  apt-ftparchive "${hashes[@]}" packages . >"$work/Packages"
  release=$(apt-ftparchive "${hashes[@]}" -o APT::FTPArchive::Release::Origin=stead -o APT::FTPArchive::Release::Label=stead release "$work")
  cp "$work/Packages" .
  sign --clearsign --output InRelease <<<"$release"
  {
    printf 'Types: deb\nURIs: %s\nSuites: ./\nSigned-By:\n' "$url"
    public_key --armor | sed 's/^$/./; s/^/ /'
  } >stead.sources
}

write_checksums() {
  find -L . -maxdepth 1 -type f ! -name 'SHA256SUMS*' -printf '%P\0' | sort -z | xargs -0 sha256sum -- >SHA256SUMS
  sign --detach-sign SHA256SUMS
  gpgv --quiet --keyring "$PWD/stead.gpg" SHA256SUMS.asc SHA256SUMS
}

public_key >stead.gpg
sed "s|@URL@|$url|; s|@FINGERPRINT@|$key|; s|@KEY@|$(base64 -w0 stead.gpg)|" "$root/systemd/release/install.sh" >install.sh
write_apt_repository
write_checksums
