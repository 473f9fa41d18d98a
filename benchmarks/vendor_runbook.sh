#!/usr/bin/env bash
# The vendor's commands that replace kube-etcd-1, without a pause: vendor_runbook.sh NAMESPACE NODE UTILITY_MANIFEST
#
# As on the vendor's current page, the script adds the member again. It waits only where the next command would fail or
# do harm, and at its end for the rollout. Each line `step NAME SECONDS` says how long a part has taken.
set -euo pipefail
namespace=$1 node=$2 utility=$3 pod=kube-etcd-1 certificates=/etcd.local.config/certificates

k() { kubectl --namespace "$namespace" "$@"; }
etcdctl() {
  k exec kube-etcd-0 --container kube-etcd -- etcdctl --endpoints=https://127.0.0.1:2379 \
    --cacert=$certificates/etcdCA.crt --cert=$certificates/etcd.crt --key=$certificates/etcd.key "$@"
}
# The edit starts a rollout, which restarts a healthy member. etcd has no quorum meanwhile.
again() { until "$@"; do ((SECONDS < 400)) && sleep 0.5; done; }
flag() { KUBE_EDITOR="sed -i s/--initial-cluster-state=$1/--initial-cluster-state=$2/" k edit statefulset kube-etcd; }
since=$(date +%s%3N)
took() {
  local now && now=$(date +%s%3N)
  echo "step $1 $((now - since))e-3"
  since=$now
}
remove() {
  local members id
  members=$(etcdctl member list) && id=$(awk -F', ' -v name=$pod '$3 == name {print $1}' <<<"$members") || return
  [ -z "$id" ] || etcdctl member remove "$id"
}
add() { etcdctl member add $pod --peer-urls=https://$pod.kube-etcd:2380 || etcdctl member list | grep unstarted; }

k get poddisruptionbudget kube-etcd-pdb --output yaml >budget.yaml
k delete poddisruptionbudget kube-etcd-pdb
flag new existing
kubectl drain "$node" --ignore-daemonsets --delete-emptydir-data
took drain
again remove
again add
took members
k apply --filename "$utility"
k wait --for=condition=Ready pod/etcd-utility-1 --timeout=30s
k exec etcd-utility-1 -- /bin/bash -c 'rm -rf /var/lib/etcd/*'
took wipe
k delete pod etcd-utility-1
took delete_utility_pod
kubectl uncordon "$node"
again k wait --for=condition=Ready pod/$pod --timeout=5s
took new_member
flag existing new
k apply --filename budget.yaml
k rollout status statefulset/kube-etcd --timeout=300s
took rollout
