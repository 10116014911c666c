#!/usr/bin/env bash
# Tests the repository with APT in a private root. It only downloads; tests/vm installs the package.
# shellcheck source=tests/release/lab.sh
. "$(dirname "$0")/lab.sh"
host=$work/host
architecture=$(dpkg --print-architecture)
export APT_CONFIG=$work/apt.conf
cat >"$APT_CONFIG" <<END
Dir "$host";
Dir::State::status "$host/status";
APT::Sandbox::User "$(id -un)";
Acquire::Retries "0";
END

publish() { # VERSION
  stand_in "$work/stead" "$1"
  bash systemd/package.sh "$work/stead" "$site" >/dev/null
  APT_CONFIG='' sign release
  save
}
new_host() {
  rm -rf "$host"
  mkdir -p "$host"/{etc/apt/{sources.list,preferences,apt.conf}.d,var/{lib/apt/lists,cache/apt/archives}/partial}
  cp /var/lib/dpkg/status "$host"
  cp "$work/saved/stead.sources" "$host/etc/apt/sources.list.d"
  restore
}
update() { apt-get update --error-on=any; }
fetch() { update && apt-get install --yes --download-only --no-install-recommends stead; }

publish 1.0.0
package=stead_1.0.0_$architecture.deb
new_host
expect 'APT downloads the package' 0 'Download complete' fetch
expect 'without warnings' 1 '' grep '^[WN]:' <<<"$output"
expect 'unchanged' 0 '' cmp "$site/$package" "$host/var/cache/apt/archives/$package"

new_host
corrupt "$site/$package"
expect 'a changed package' 100 'Hash Sum mismatch' fetch
new_host
sed -i 's/^Version: 1/Version: 2/' "$site/Packages"
expect 'a changed index' 100 'Hash Sum mismatch' update
new_host
sed -i 's/^Label: stead/Label: other/' "$site/InRelease"
expect 'a changed InRelease' 100 'is not signed' update
new_host
sign other
expect 'another key' 100 'is not signed' update
new_host
rm "$site/InRelease"
expect 'no signature' 100 'does not have a Release file' update
new_host
rm "$site/$package"
expect 'a missing package' 100 404 fetch

new_host
# HTTP's dates have a resolution of one second.
touch -d yesterday "$site"/*
expect 'the first version' 0 'stead 1.0.0' fetch
publish 1.1.0
expect 'the next version, with the same sources file' 0 'stead 1.1.0' fetch

echo damaged >"$site/$package"
expect 'a damaged package is not signed' 2 dpkg-deb bash "$steps/repository.sh" "$site" "$url" release@
