#!/usr/bin/env bash
# Checks with cargo-semver-checks that the public Rust API of each release since 0.2.0 still exists.
set -euo pipefail
cd "$(dirname "$0")/../.."
releases=()
for release in 9d2a7fe a08eabb 1796417; do
  if git cat-file -e "$release^{commit}" 2>/dev/null; then
    releases+=("$release")
  else
    echo "skipped: the API check needs the released commit $release"
    printf 'API check\tneeds the released commit %s\n' $release >>"${STEAD_SKIP_LOG:-/dev/null}"
  fi
done
[ ${#releases[@]} -gt 0 ] || exit 0
checker=$(bash tests/programs.sh cargo-semver-checks)
dir=$(realpath -m "${CARGO_TARGET_DIR:-target}/semver")

# Describes the workspace in the current directory as one crate: document FILE.
document() {
  # All trees share the dependencies. Cargo cannot tell their own crates apart, so those are always checked again.
  rm -rf "$dir/build/doc" "$dir"/build/debug/.fingerprint/stead*
  # The JSON output is unstable. RUSTC_BOOTSTRAP enables it on the stable compiler.
  CARGO_TARGET_DIR=$dir/build RUSTC_BOOTSTRAP=1 \
    RUSTDOCFLAGS='-Z unstable-options --output-format=json --document-private-items --document-hidden-items --cap-lints=allow' \
    cargo doc --quiet --locked --workspace --exclude stead-testkit --exclude stead-fuzz --lib --no-deps
  python3 "$merge" "$dir"/build/doc/*.json >"$1.new"
  mv "$1.new" "$1"
}
merge=$PWD/tests/semver/merge.py

document "$dir/current.json"
status=0
for release in "${releases[@]}"; do
  # The description depends on the compiler and on merge.py.
  released=$dir/$release-$({ rustc --version; cat "$merge"; } | cksum | cut -d' ' -f1).json
  if [ ! -e "$released" ]; then
    rm -rf "$dir/source"
    mkdir -p "$dir/source"
    git archive "$release" | tar --extract --touch --directory "$dir/source"
    (cd "$dir/source" && document "$released")
  fi
  echo "comparing with the released commit $release"
  # The release type is fixed, because a new 0.x version would otherwise permit every break.
  "$checker" semver-checks --baseline-rustdoc "$released" --current-rustdoc "$dir/current.json" --release-type minor || status=$?
done
exit "$status"
