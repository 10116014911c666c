#!/usr/bin/env bash
# Runs release.sh in a copy of the checkout, in which `cargo rustc` builds the stand-in. Then tests the steps' refusals.
# shellcheck source=tests/release/lab.sh
. "$(dirname "$0")/lab.sh"
actionlint=$(bash tests/programs.sh actionlint)
expect 'the workflow is valid' 0 '' "$actionlint" .github/workflows/release.yml

version=$(cargo pkgid --package stead | sed 's/.*[#@]//')
stand_in "$work/static" "$version" -static-pie
stand_in "$work/dynamic" "$version"
stand_in "$work/old" 0.0.1
stand_in "$work/with-ssl" "$version" -Wl,--no-as-needed -lssl
install -D /dev/stdin "$work/path/cargo" <<END
#!/bin/sh
case \$* in
  rustc*crt-static*) install -D "$work/static" target/dist/stead ;;
  rustc*) install -D "$work/dynamic" target/dist/stead ;;
  *) exec "$(command -v cargo)" "\$@" ;;
esac
END
export PATH=$work/path:$PATH STEAD_TEST_PROGRAMS=${actionlint%/*/bin/*}
unset CARGO_TARGET_DIR

mkdir "$work/checkout"
git ls-files -z | tar --null --files-from=- -c | tar -C "$work/checkout" -x
cd "$work/checkout" || exit
git init --quiet
git -c core.compression=0 add --all
git -c user.name=test -c user.email=test@stead.invalid -c gc.auto=0 commit --quiet --message=test
step() { bash "systemd/release/$1.sh" "${@:2}"; }
release() { step release --url "$url" --out "$site" --skip arm64 --skip screenshots --skip sources "$@"; }

for pin in gitea: moby/buildkit:v debian-; do expect "the version of $pin is listed" 0 "$pin" step versions; done
expect 'no key' 2 '--key KEY' release
expect 'an unknown key' 1 'invalid key' release --key nobody@
expect 'an ambiguous key' 1 'invalid key' release --key stead.invalid
for invalid in '' example.com 'https://example.com/a b' "https://example.com/'" $'https://example.com\nTrusted: yes'; do
  expect "the URL ${invalid@Q}" 1 'invalid URL' release --unsigned --url "$invalid"
done
expect 'the tag of another version' 1 "expected v$version" release --unsigned --tag v0.0.1
expect 'an existing directory' 1 exists release --unsigned
rmdir "$site"
touch uncommitted
expect 'an unclean checkout' 1 '?? uncommitted' release --unsigned
rm uncommitted
mv "$work/static" "$work/hidden"
expect 'a failed build' 1 'build.sh --static' release --unsigned
expect 'leaves no directory' 1 '' test -e "$site"
mv "$work/hidden" "$work/static"

expect 'a release' 0 "The release $version" release --key release@ --tag "v$version"
expect 'it can be installed' 0 "Verified stead v$version" documented 'Install script'
expect 'its checksums cover the package' 0 'amd64.deb: OK' env -C "$site" sha256sum --check SHA256SUMS
expect 'the package has the licences' 0 LICENSES.txt.gz dpkg-deb --contents "$site"/*.deb
for text in '^glibc .*LGPL' '^libseccomp .*LGPL' '^openssl ' '^tokio .*MIT' '^boringtun, by' 'Version 2.1, February 1999' 'Mozilla Public License'; do
  expect "the licences match $text" 0 '' grep -q "$text" "$site/LICENSES.txt"
done
expect 'and omit the dependencies of tests' 1 '' grep '^proptest ' "$site/LICENSES.txt"
expect 'the manual has the address' 0 "$url/install.sh" curl -fsS "$url/manual/docs/guides/downloads.html"
expect 'in place of the notice' 1 '' grep 'No release is published' <<<"$output"

binaries() { step binaries "$site" "$1" "$work/$2" "$work/$3"; }
expect 'a dynamic download' 1 'not statically linked' binaries amd64 dynamic dynamic
expect 'a static package' 1 'not dynamically linked' binaries amd64 static static
expect 'another architecture' 1 'not built for arm64' binaries arm64 static dynamic
expect 'another version' 1 'is stead v0.0.1' binaries amd64 static old
expect 'an undeclared library' 1 'needs libssl' binaries amd64 static with-ssl

echo '[anchor](docs/README.md#absent)' >>README.md
expect 'a broken anchor' 1 'the manual has broken links' step manual "$site" "$url"
echo '[page](absent.md)' >>README.md
expect 'a broken link' 1 'broken link absent.md' step manual "$site" "$url"
