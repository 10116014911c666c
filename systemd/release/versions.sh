#!/usr/bin/env bash
# Lists the versions of other software that stead installs by default, each with its place in the source: versions.sh
#
# Compare each with its project's latest release and security advisories, and check that each update range still gets releases.
# shellcheck source=systemd/release/common.sh
. "$(dirname "$0")/common.sh"
[ $# = 0 ] || usage
cd "$root" || exit
{
  grep -nE '^ *(image|update):' src/projects/apps/entries/*.yaml
  grep -rnE --include='*.rs' 'const [A-Z_]*DEFAULT_IMAGE: ' src | sort
} | sed -E 's/^([^:]+:[0-9]+): */\1\t/; s/\t.*= "(.*)";/\timage: \1/' | expand -t 44
