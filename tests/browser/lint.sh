#!/usr/bin/env bash
# Runs eslint on all JavaScript, and the TypeScript checker on the UI's script. Arguments are passed to eslint.
set -euo pipefail
cd "$(dirname "$0")/../.."
bash tests/browser/install.sh
bin=tests/browser/node_modules/.bin
status=0
git ls-files --cached --others --exclude-standard '*.js' '*.mjs' |
  xargs $bin/eslint --config tests/browser/eslint.config.js --max-warnings 0 "$@" || status=1
$bin/tsc --project tests/browser || status=1
exit $status
