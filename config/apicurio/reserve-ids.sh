#!/usr/bin/env bash
# Keeps Apicurio Registry 3 from issuing the schema IDs that a failover has lost again. Run it after
# the failover, and before any producer reaches the registry. It needs curl and the JDK's jar.
#   reserve-ids.sh REGISTRY_URL ID
# Choose an ID above every ID that the registry can have issued, such as 100000.
set -euo pipefail
if [ $# -ne 2 ] || ! [[ $2 =~ ^[1-9][0-9]*$ ]]; then
  echo "Usage: $0 REGISTRY_URL ID" >&2
  exit 1
fi
registry=$1
id=$2
dir=$(mktemp -d)
trap 'rm -r "$dir"' EXIT
cd "$dir"

# Apicurio ignores the ID of a registration, so a placeholder is imported in its export format.
echo '{"exportVersion":"3.0","systemVersion":"3"}' >placeholder.Manifest.json
cat >placeholder.Content.json <<END
{"contentId":$id,"contentHash":"placeholder","canonicalHash":"placeholder",
 "contentType":"application/json"}
END
echo '"null"' >placeholder.Content.data
echo '{"artifactId":"placeholder","artifactType":"AVRO"}' >placeholder.Artifact.json
cat >placeholder.ArtifactVersion.json <<END
{"artifactId":"placeholder","version":"1","versionOrder":1,"state":"ENABLED",
 "globalId":$id,"contentId":$id}
END
jar cfM ids.zip placeholder.Manifest.json placeholder.Content.json placeholder.Content.data \
  placeholder.Artifact.json placeholder.ArtifactVersion.json
curl -fsS -H 'Content-Type: application/zip' --data-binary @ids.zip \
  "$registry/apis/registry/v3/admin/import?requireEmptyRegistry=false"
