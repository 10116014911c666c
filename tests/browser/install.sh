#!/usr/bin/env bash
# Installs the locked npm packages, unless they are current. Playwright downloads no browser.
set -euo pipefail
# The optional argument is the directory of another package.
cd "${1:-$(dirname "$0")}"
cmp -s package-lock.json node_modules/.installed && exit
npm ci --ignore-scripts --loglevel=error >&2
cp package-lock.json node_modules/.installed
