#!/usr/bin/env bash
# Adds the source of the statically linked LGPL libraries to a release: lgpl-sources.sh DIRECTORY ARCHITECTURE...
#
# Downloads the installed versions from the host's Debian mirrors, and leaves the host's APT state unchanged.
# shellcheck source=systemd/release/common.sh
. "$(dirname "$0")/common.sh"
[ $# -ge 2 ] || usage
out=$(realpath -e "$1")
shift
packages=$(bash "$root/systemd/release/libraries.sh" "$@" | awk -F'\t' '$3 ~ /^LGPL/ { print $1 "=" $2 }')

mkdir -p "$work/lists/partial" "$work/lgpl-sources"
# shellcheck disable=SC2016 # APT expands the fields.
apt-get indextargets --format 'deb-src $(REPO_URI) $(RELEASE) main' 'Origin: Debian' | sort -u >"$work/sources.list"
[ -s "$work/sources.list" ] || fail "failed to find a Debian mirror" "run 'sudo apt-get update'"
apt=(apt-get -qq -o "Dir::Etc::SourceList=$work/sources.list" -o Dir::Etc::SourceParts=- -o "Dir::State::Lists=$work/lists"
  -o "Dir::Cache=$work" -o "APT::Sandbox::User=$(id -un)")
"${apt[@]}" update --error-on=any
for package in $packages; do
  (cd "$work/lgpl-sources" && "${apt[@]}" source --download-only --only-source "$package") ||
    fail "failed to download the source of $package" "Debian keeps only current versions: run 'sudo apt-get upgrade', and build again"
done
tar -C "$work" --owner=0 --group=0 --sort=name -cf "$out/lgpl-sources.tar" lgpl-sources
