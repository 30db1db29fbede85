#!/usr/bin/env bash
# The last hook of an install or upgrade: sets the admin's password and applies the mirrors.
set -euo pipefail

if [ -n "${ADMIN_USER:-}" ]; then
  tarn user create "$ADMIN_USER" --password-file "$ADMIN_PASSWORD_FILE"
fi

mirrors=/etc/tarn/values/mirrors.yaml
if [ -e "$mirrors" ]; then
  tarn mirror apply "$mirrors"
fi
