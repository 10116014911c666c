#!/usr/bin/env bash
# Builds a release from a clean checkout, as root on Debian 12 for x86-64: release.sh --url URL --key KEY [OPTION...]
#
#   --url URL          address at which the release will be served
#   --key KEY          secret key of gpg that signs it
#   --unsigned         replaces --key, and leaves the last step, repository.sh, to a host that has the key
#   --out DIRECTORY    new directory for the release; the default is target/site
#   --tag TAG          fails unless TAG is v and the version in Cargo.toml
#   --skip STEP        omits arm64, screenshots or sources; can be repeated.
#                      A release without the sources is for your own hosts only.
#
# docs/internals/releasing.md describes the steps, each of which also runs alone.
# shellcheck source=systemd/release/common.sh
. "$(dirname "$0")/common.sh"
url='' key='' unsigned='' tag='' skipped='' out=${CARGO_TARGET_DIR:-$root/target}/site
while [ $# -gt 0 ]; do
  if [ "$1" = --unsigned ]; then unsigned=yes && shift && continue; fi
  [ $# -ge 2 ] || usage
  case $1 in
    --url) url=$(base_url "$2") ;;
    --key) key=$(signing_key "$2") ;;
    --out) out=$2 ;;
    --tag) tag=$2 ;;
    --skip)
      # Scripts for 0.3.0 can name its step `layout`.
      [[ $2 =~ ^(arm64|layout|screenshots|sources)$ ]] || fail "invalid step ${2@Q}: expected arm64, screenshots or sources"
      skipped+=" $2"
      ;;
    *) usage ;;
  esac
  shift 2
done
[[ -n $url && ${key:+yes} != "$unsigned" ]] || usage
out=$(realpath -m "$out")
version=$(source_version)
cd "$root" || exit

wants() { [[ $skipped != *$1* ]]; }
run() {
  echo "== ${*:2}" >&2
  "$@"
}
step() { run bash "systemd/release/$1.sh" "${@:2}"; }

[[ -z $tag || $tag = "v$version" ]] || fail "invalid tag ${tag@Q}: expected v$version, the version in Cargo.toml"
[ ! -e "$out" ] || fail "$out exists" "delete it, or pass another --out"
# An earlier run may have regenerated these files.
changes=$(git status --porcelain -- . ':!docs/images')
[ -z "$changes" ] || fail "the checkout has uncommitted changes:"$'\n'"$changes" "commit or stash them"
[[ $(uname -m) = x86_64 && $(cat /etc/debian_version) = 12.* ]] ||
  fail "this host is not Debian 12 for x86-64" "build in a container, as .github/workflows/release.yml does"
if wants screenshots; then [ "$(id -u)" = 0 ] || fail "the screenshots need root"; fi

architectures=(amd64) purposes=(build static release repository)
if wants arm64; then architectures+=(arm64) purposes+=(arm64 static-arm64); fi
if wants screenshots; then purposes+=(test); fi
run bash tests/packages.sh "${purposes[@]}"

# The steps that need no binary come first, so that they fail before the long builds.
site=$work/site
step versions
run python3 systemd/release/licenses.py "$site" "${architectures[@]}"
if wants sources; then step lgpl-sources "$site" "${architectures[@]}"; fi
step manual "$site" "$url"

for architecture in "${architectures[@]}"; do
  flags=()
  if [ "$architecture" = arm64 ]; then flags=(--arm64); fi
  dynamic=$(run bash systemd/build.sh "${flags[@]}")
  static=$(run bash systemd/build.sh "${flags[@]}" --static)
  SOURCE_DATE_EPOCH=$(git log -1 --format=%ct) step binaries "$site" "$architecture" "$static" "$dynamic"
done

if wants screenshots; then
  step screenshots "$site/stead-linux-amd64"
  step manual "$site" "$url"
fi
if wants sources; then step source "$site"; fi
if [ -n "$key" ]; then step repository "$site" "$url" "$key"; fi

mkdir -p "$(dirname "$out")"
mv -T "$site" "$out"
echo "The ${unsigned:+unsigned }release $version for $url is in $out."
wants sources || echo "warning: do not distribute this release: it lacks the sources that the LGPL requires" >&2
git status --short -- docs/images
