#!/usr/bin/env bash
# Builds the manual with its search index. Open target/book/index.html to read it.
set -euo pipefail
cd "$(dirname "$0")/.."

if ! command -v mdbook >/dev/null; then
  echo "mdbook is missing. Install it with tests/install.sh mdbook or cargo install mdbook." >&2
  exit 1
fi
mdbook build
