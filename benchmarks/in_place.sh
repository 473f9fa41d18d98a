#!/usr/bin/env bash
# The least that replaces kube-etcd-1 in place, with kubectl and etcdctl: no check, no verification, no rollback.
#
#   in_place.sh NAMESPACE [snapshot]
set -eu
namespace=$1 pod=kube-etcd-1 certificates=/etcd.local.config/certificates

tenant() { kubectl --namespace "$namespace" "$@"; }
etcdctl() {
  tenant exec "$1" --container kube-etcd -- etcdctl --endpoints=https://127.0.0.1:2379 --command-timeout=900s \
    --cacert=$certificates/etcdCA.crt --cert=$certificates/etcd.crt --key=$certificates/etcd.key "${@:2}"
}
again() { until "$@"; do ((SECONDS < 1800)) && sleep 0.5; done; }

learner=$(tenant get pod $pod --output json | python3 -c '
import json, sys
pod = json.load(sys.stdin)
(etcd,), name = pod["spec"]["containers"], pod["metadata"]["name"]
etcd["args"] = [word.replace("$(POD_NAME)", name).replace("state=new", "state=existing") for word in etcd["args"]]
etcd["command"] = ["sh", "-c", "rm -rf /var/lib/etcd/member && exec etcd \"$@\"", "sh"]
del etcd["readinessProbe"]
pod["spec"]["readinessGates"] = [{"conditionType": "benchmark/never"}]
pod["metadata"] = {"name": name + "-learner", "labels": {"app": "kube-etcd"}}
json.dump(pod, sys.stdout)')

tenant patch pod $pod --type merge --patch '{"metadata": {"finalizers": ["benchmark/hold"]}}'
tenant delete pod $pod --wait=false
tenant wait pod/$pod --for='jsonpath={.metadata.deletionGracePeriodSeconds}=0'
[ -z "${2:-}" ] || etcdctl kube-etcd-0 snapshot save /var/lib/etcd/saved.db
etcdctl kube-etcd-0 member remove "$(etcdctl kube-etcd-0 member list | awk -F', ' -v name=$pod '$3 == name {print $1}')"
again etcdctl kube-etcd-0 member add $pod --learner --peer-urls=https://$pod.kube-etcd:2380
tenant create --filename - <<<"$learner"
id=$(etcdctl kube-etcd-0 member list | awk -F', ' '$6 == "true" {print $1}')
# In an idle etcd, a member that has received a snapshot serves only after the next Raft entry, such as `alarm list`.
serves() { etcdctl kube-etcd-0 alarm list && etcdctl $pod-learner endpoint status --command-timeout=2s; }
again serves
again etcdctl kube-etcd-0 member promote "$id"
tenant delete pod $pod-learner
tenant patch pod $pod --type merge --patch '{"metadata": {"finalizers": null}}'
again tenant wait pod/$pod --for='jsonpath={.status.phase}=Running' --timeout=1s
tenant wait pod/$pod --for=condition=Ready --timeout=300s
