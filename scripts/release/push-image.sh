#!/usr/bin/env bash
# Pushes the tested archives FOLDER/amd64.tar and FOLDER/arm64.tar under one tag; nothing is built again.
# Prints the digest as an output of a GitHub job.
set -euo pipefail
[[ $# == 2 ]] || { echo "usage: $0 FOLDER IMAGE:TAG" >&2; exit 2; }
folder=$1 image=$2

for architecture in amd64 arm64; do
  found=$(skopeo inspect --format '{{.Architecture}}' "docker-archive:$folder/$architecture.tar")
  [[ $found == "$architecture" ]] || { echo "$folder/$architecture.tar is an image for $found" >&2; exit 1; }
done
for architecture in amd64 arm64; do
  skopeo copy "docker-archive:$folder/$architecture.tar" "docker://$image-$architecture" >&2
done
docker manifest create "$image" "$image-amd64" "$image-arm64" >&2
docker manifest push --purge "$image" >&2
digest=$(skopeo inspect --raw "docker://$image" | sha256sum)
echo "digest=sha256:${digest%% *}"
