#!/usr/bin/env bash
# Adds the manual to a release as a static site, and checks its internal links and anchors: manual.sh DIRECTORY URL
# shellcheck source=systemd/release/common.sh
. "$(dirname "$0")/common.sh"
[ $# = 2 ] || usage
out=$(realpath -e "$1")
url=$(base_url "$2")
mdbook=$(bash "$root/tests/programs.sh" mdbook)
lychee=$(bash "$root/tests/programs.sh" lychee)

python3 "$root/systemd/release/book.py" "$work/src" "$url"
cp "$root/systemd/release/book.toml" "$work"
# A warning is usually about text in angle brackets, which browsers would hide.
if ! MDBOOK_LOG=warn "$mdbook" build "$work" 2>"$work/log" || [ -s "$work/log" ]; then
  fail "failed to build the manual: $(cat "$work/log")"
fi
"$lychee" --offline --include-fragments --no-progress --index-files index.html --root-dir "$work/book" "$work/book/**/*.html" ||
  fail "the manual has broken links"

rm -rf "$out/manual"
mv "$work/book" "$out/manual"
echo '<!doctype html><title>stead</title><meta http-equiv="refresh" content="0; url=manual/"><a href="manual/">Manual</a>' >"$out/index.html"
