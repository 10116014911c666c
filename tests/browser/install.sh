#!/usr/bin/env bash
# Installs the locked npm packages, unless they are current. Playwright downloads no browser.
set -euo pipefail
cd "$(dirname "$0")"
cmp -s package-lock.json node_modules/.installed && exit
npm ci --loglevel=error >&2
cp package-lock.json node_modules/.installed
