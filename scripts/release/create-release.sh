#!/usr/bin/env bash
# Creates the GitHub release of a pushed tag, with the files of `make dist`.
set -euo pipefail
[[ $# == 3 ]] || { echo "usage: $0 FOLDER VERSION IMAGE:TAG@DIGEST" >&2; exit 2; }
version=$2 image=$3

cd "$1"
sha256sum --check --strict SHA256SUMS
mapfile -t files < <(awk '{print $2}' SHA256SUMS)
is_prerelease=true
if [[ $version =~ ^[0-9]+\.[0-9]+\.[0-9]+$ ]]; then is_prerelease=false; fi

sources=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/v$version
gh release create "v$version" "${files[@]}" SHA256SUMS --repo "$GITHUB_REPOSITORY" --verify-tag \
  --title "replace-etcd $version" --prerelease="$is_prerelease" --notes-file - <<END
Read [the changelog]($sources/CHANGELOG.md) before you upgrade.

- The wheel is [the kubectl plugin]($sources/docs/start/install.md).
- [The Helm chart]($sources/docs/team/helm.md) installs the shared worker.
- The worker's image, for amd64 and arm64, is \`$image\`.

To verify where a file was built: \`gh attestation verify FILE --repo $GITHUB_REPOSITORY\`
END
