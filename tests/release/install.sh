#!/usr/bin/env bash
# Tests the install script with each shell, downloader and verifier, and no programs other than those it needs.
# shellcheck source=tests/release/lab.sh
. "$(dirname "$0")/lab.sh"
binary=$site/stead-linux-$(dpkg --print-architecture)
script=$work/saved/install.sh
tmp="$work/temporary files"
mkdir "$tmp"
stand_in "$binary" 1.0.0
sign release
save
# Without root, the script calls sudo.
mkdir "$work/bin"
ln -s "$(command -v env)" "$work/bin/sudo"
PATH=$work/bin:$PATH

host_has() { # SHELL PROGRAM...
  rm -rf "$work/path" && mkdir "$work/path"
  ln -s "$(command -v "$1")" "$work/path/sh"
  for program in "${@:2}" base64 cat chmod grep mktemp mv rm sha256sum uname; do ln -s "$(command -v "$program")" "$work/path"; done
}
run() { setsid --wait env -i "PATH=$work/path" "TMPDIR=$tmp" "STEAD_URL=${mirror:-}" sh -s -- "$@" < <(cat "$script"); }
refuses() { # DESCRIPTION MESSAGE
  expect "$1" 1 "$2" run
  [[ $output != *Verified* && $output != *'ran <'* ]] || { echo "FAILED: the binary ran" >&2; exit 1; }
  restore
}

for programs in 'dash curl gpgv' 'bash wget sqv'; do
  # shellcheck disable=SC2086 # a list of words
  host_has $programs
  expect "$programs: flags reach setup unchanged" 0 'ran <setup> <-yes> <a b> <*> <>' run -yes 'a b' '*' ''
  expect "setup's exit status is kept" 7 'ran <setup>' run -fail

  corrupt "$binary"
  refuses 'a changed binary' 'does not match its signed checksum'
  truncate --size=-1 "$binary"
  refuses 'a truncated binary' 'does not match its signed checksum'
  corrupt "$binary"
  (cd "$site" && sha256sum stead-linux-* >SHA256SUMS)
  refuses 'a changed binary with new checksums' 'failed to verify the signature'
  sign other
  refuses 'another key, also in stead.gpg' 'failed to verify the signature'
  : >"$site/SHA256SUMS.asc"
  refuses 'an empty signature' 'failed to verify the signature'
  cp "$site/InRelease" "$site/SHA256SUMS.asc"
  refuses 'a valid signature of another text' 'failed to verify the signature'
  for file in SHA256SUMS SHA256SUMS.asc "${binary##*/}"; do
    rm "$site/$file"
    refuses "no $file" "failed to download $url/$file;"
  done
  truncate --size=3M "$site/SHA256SUMS"
  refuses 'an oversized list of checksums' 'failed to download'
done

mv "$binary" "$site/stead-linux-other"
sign release
refuses 'a release without this architecture' 'the release has no stead-linux-'
cp -r "$work/saved" "$site/mirror"
rm "$binary"
mirror=$url/mirror/ expect 'a mirror' 0 'ran <setup>' run
mirror=--help refuses 'an invalid mirror' 'invalid STEAD_URL'
host_has dash curl
refuses 'no verifier' 'install the package gpgv'
host_has dash gpgv
refuses 'no downloader' 'install the packages curl'
host_has busybox gpgv wget
expect 'BusyBox' 0 'ran <setup>' run
expect 'an unsupported machine' 1 'unsupported system' setarch linux32 sh "$script"
expect 'setup can prompt in a pipeline' 0 'on a terminal' script -qec "cat $script | sh" /dev/null </dev/null

# Cuts after each line, and at each byte of the last command. With -x, the shell prints every command that it runs.
truncated_scripts() {
  local size length
  size=$(($(wc -c <"$script") - 2))
  for length in $(grep -b '' "$script" | cut -d: -f1) $(seq $((size - 40)) $size); do
    head -c "$length" "$script" | dash -x 2>&1 || true
  done | grep -c '^+'
}
expect 'a truncated script runs no command' 1 0 truncated_scripts
expect 'no temporary file is left' 0 '' rmdir "$tmp"

expect "the guide's installation" 0 'ran <setup> <-yes> <-ui-host>' documented 'Install script'
expect "the guide's verification" 0 'install.sh: OK' documented 'Verify the key'
