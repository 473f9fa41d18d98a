#!/usr/bin/env bash
# Restores the etcd of a user cluster from a snapshot, after its quorum is lost for good
# (docs/symptoms/all-data-is-lost.md).
#
#   restore.sh USER_CLUSTER SNAPSHOT.db UTILITY_IMAGE
#
# Runs `replace-etcd recover` in local mode, with kubectl's kubeconfig, and approves its plan without asking.
# After an interruption, run it again.
set -euo pipefail
if (($# != 3)) || [[ ! -s $2 ]]; then
  sed -n 's/^#   restore/usage: restore/p' "$0" >&2
  echo "SNAPSHOT.db is a snapshot that the worker has kept, or one that was saved from a survivor" >&2
  exit 2
fi
PATH=$PATH:$(dirname "$0")/../../.venv/bin
command -v replace-etcd >/dev/null || { echo "replace-etcd is not on the PATH; in this checkout, run: make setup" >&2; exit 1; }
REPLACE_ETCD_UTILITY_IMAGE=$3 replace-etcd recover --local --user-cluster="$1" --stateful-set=kube-etcd \
  --from-snapshot="$2" --unless-quorum --confirm=kube-etcd >&2 || exit 1
