#!/usr/bin/env bash
# Prints the version and the image's name as outputs of a GitHub job. Refuses a pushed tag that is not the version.
set -euo pipefail

version=$(sed --quiet 's/^__version__ = "\(.*\)"$/\1/p' "$(dirname "$0")/../../replace_etcd/version.py")
if [[ $GITHUB_EVENT_NAME == push && $GITHUB_REF != "refs/tags/v$version" ]]; then
  echo "$GITHUB_REF was pushed, but replace_etcd/version.py has $version, whose tag is v$version" >&2
  exit 1
fi
echo "version=$version"
echo "image=ghcr.io/${GITHUB_REPOSITORY,,}" # a registry accepts no capital letter
