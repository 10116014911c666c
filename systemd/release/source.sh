#!/usr/bin/env bash
# Adds the tracked files and all crates to a release, as an archive that builds offline: source.sh DIRECTORY
#
# The LGPL requires that a recipient can link the binary again, and the MPL that its crates' source is available.
# shellcheck source=systemd/release/common.sh
. "$(dirname "$0")/common.sh"
[ $# = 1 ] || usage
out=$(realpath -e "$1")
name=stead-$(source_version)

mkdir "$work/$name"
cd "$work/$name" || exit
git -C "$root" ls-files -z | tar -C "$root" --null --files-from=- -c | tar -x
# With --quiet, Cargo would not print the configuration.
configuration=$(cargo vendor --locked --respect-source-config 2>"$work/log") || fail "failed to copy the crates: $(tail "$work/log")"
printf '\n%s\n' "$configuration" >>.cargo/config.toml
CARGO_HOME=$work/empty cargo tree --frozen --package stead >/dev/null
tar -C "$work" --owner=0 --group=0 --sort=name --mtime="@$(git -C "$root" log -1 --format=%ct)" -czf "$out/stead-source.tar.gz" "$name"
