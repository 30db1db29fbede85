#!/usr/bin/env bash
# Installs the packages of the console's tests and lints, and prints the path of Chromium.
#   install.sh [--no-browser]
# Exit code 3: Node.js or Chromium is missing. tests/install.sh installs those.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"

lacks() { echo "the console's tests need $1" >&2; exit 3; }

command -v npm >/dev/null || lacks "Node.js with npm"
[ "${1:-}" = --no-browser ] || command -v "${CHROMIUM:-chromium}" || lacks Chromium
exec 9<package.json
flock 9
if ! cmp -s package-lock.json node_modules/.installed; then
  npm ci --silent --no-audit --no-fund --ignore-scripts >&2
  cp package-lock.json node_modules/.installed
fi
