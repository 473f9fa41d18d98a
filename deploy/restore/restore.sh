#!/usr/bin/env bash
# Restores the etcd of a user cluster from a snapshot, after its quorum is lost for good (docs/restore.md).
#
#   restore.sh USER_CLUSTER SNAPSHOT.db UTILITY_IMAGE
#
# Needs kubectl as an administrator of the admin cluster. It starts only if it is certain that there is no quorum. The API
# servers and everything else that uses etcd are stopped first and started last. Every member gets the data of the snapshot;
# its old data is moved aside on the same volume and never deleted. If anything fails before the data is ready on every
# volume, everything is restarted unchanged. After an interruption, run it again.
set -euo pipefail
if (($# != 3)) || [[ ! -s $2 ]]; then
  sed -n 's/^#   restore/usage: restore/p' "$0" >&2
  echo "SNAPSHOT.db is a snapshot that the worker has kept, or one that was saved from a survivor" >&2
  exit 2
fi
namespace=$1 snapshot=$2 image=$3
noted=replace-etcd/replicas-before-restore
certificates=/etcd.local.config/certificates
token=restored-$(date +%s) # a new cluster, which no member with old data can join

kubectl() { command kubectl --namespace "$namespace" "$@"; }
say() { printf '%s\n' "$*" >&2; }
stop() { say "$*"; exit 1; }
of_set() { kubectl get statefulset kube-etcd --output "jsonpath=$1"; }
read_with_quorum() {
  kubectl exec "kube-etcd-$1" --container kube-etcd -- etcdctl --endpoints=https://127.0.0.1:2379 --command-timeout=30s \
    --cacert=$certificates/etcdCA.crt --cert=$certificates/etcd.crt --key=$certificates/etcd.key get replace-etcd 2>&1
}
running() {
  kubectl get pod "kube-etcd-$1" --ignore-not-found \
    --output 'jsonpath={.status.containerStatuses[?(@.name=="kube-etcd")].state.running.startedAt}'
}
# A missing response is no evidence: its certificate may be missing, or the API server busy. It counts as without
# quorum only if its container is not running, or if etcd itself reports that; a learner rejects the request.
has_no_quorum() {
  local since said
  since=$(running "$1") || stop "nothing was changed: cannot read the state of kube-etcd-$1 from the API server"
  [[ $since ]] || return 0
  if said=$(read_with_quorum "$1"); then
    list_stopped_clients
    stop "nothing was changed: kube-etcd-$1 still has a quorum. Replace the failed member instead"
  fi
  if grep -Eq 'etcdserver: (request timed out|no leader|rpc not supported for learner)' <<<"$said"; then return 0; fi
  since=$(running "$1") || stop "nothing was changed: cannot read the state of kube-etcd-$1 from the API server"
  [[ $since ]] || return 0
  unsure+="kube-etcd-$1 answered: $said"$'\n'
  return 1
}
check_node() { # on a node that is not Ready the pod would not start, nor any pod with a higher ordinal
  local node ready
  node=$(kubectl get pod "kube-etcd-$1" --ignore-not-found --output 'jsonpath={.spec.nodeName}')
  [[ $node ]] || return 0
  ready=$(kubectl get node "$node" --output 'jsonpath={.status.conditions[?(@.type=="Ready")].status}')
  [[ $ready == True ]] || stop "nothing was changed: $node, the node of kube-etcd-$1, is not Ready. Bring it back first"
}
gone() { # within two minutes
  local until=$((SECONDS + 120)) found
  until found=$(kubectl get pod "$1" --ignore-not-found --output name) && [[ ! $found ]]; do
    ((SECONDS < until)) || stop "pod $1 is not gone after two minutes; see: kubectl -n $namespace describe pod $1"
    sleep 1
  done
}
still_stopped() {
  local one now
  for one in StatefulSet/kube-etcd $clients; do
    now=$(kubectl get "$one" --output 'jsonpath={.spec.replicas}')
    ((now == 0)) || stop "somebody has scaled $one up meanwhile: find out who, then run this again"
  done
}
# The API servers, the vendor's maintenance of etcd, and whatever else has etcd's port in its pod template.
find_clients() {
  local found
  found=$(kubectl get statefulsets,deployments \
    --output 'jsonpath={range .items[*]}{.kind}/{.metadata.name} {.spec.template.spec}{"\n"}{end}') || return
  sed -nE '/^StatefulSet\/kube-etcd /d; /^[A-Za-z]+\/((kube-apiserver|gke-master-etcd-maintenance) |.*:2379)/s/ .*//p' <<<"$found"
}
size_noted() { kubectl get "$1" --output "jsonpath={.metadata.annotations['${noted//./\\.}']}"; }
pods_of() {
  local labels
  labels=$(kubectl get "$1" --output 'go-template={{range $key, $value := .spec.selector.matchLabels}}{{$key}}={{$value}},{{end}}')
  [[ $labels ]] || stop "$1 selects its pods without matchLabels: scale it to 0 yourself, then run this again"
  kubectl get pods --selector "${labels%,}" --output 'jsonpath={.items[*].metadata.name}'
}
stop_clients() {
  local client size name names
  for client in $clients; do
    size=$(kubectl get "$client" --output 'jsonpath={.spec.replicas}')
    if ((size > 0)); then # otherwise an earlier run has stopped it, or it was already scaled to 0
      kubectl annotate "$client" "$noted=$size" --overwrite >/dev/null
      kubectl scale "$client" --replicas=0 >/dev/null
    fi
  done
  for client in $clients; do # a StatefulSet's controller would wait for pods that are not Ready
    names=$(pods_of "$client")
    for name in $names; do kubectl delete pod "$name" --ignore-not-found --wait=false >/dev/null; done
    for name in $names; do gone "$name"; done
  done
}
scale_up() { # repeated until it works: no client may stay stopped because of one failed request
  until kubectl scale "$1" --replicas="$2" >/dev/null; do
    say "$1 is still stopped; trying again: kubectl -n $namespace scale $1 --replicas=$2"
    sleep 2
  done
}
start_clients() {
  local client size
  for client in $clients; do
    size=$(size_noted "$client") || true
    if [[ $size ]]; then
      scale_up "$client" "$size"
      kubectl annotate "$client" "$noted-" >/dev/null || true
    fi
  done
}
list_stopped_clients() { # an earlier run may have left clients stopped
  local client size
  for client in $(find_clients); do
    size=$(size_noted "$client")
    [[ ! $size ]] || say "still stopped; once etcd works: kubectl -n $namespace scale $client --replicas=$size"
  done
}
pod() {
  cat <<MANIFEST
apiVersion: v1
kind: Pod
metadata: {name: etcd-restore-$1}
spec:
  terminationGracePeriodSeconds: 1
  automountServiceAccountToken: false
  containers:
    - name: restore
      image: $image
      command: ["/bin/sh", "-c", "trap 'exit 0' TERM; while :; do sleep 5 & wait \$!; done"]
      volumeMounts: [{name: data, mountPath: /var/lib/etcd}, {name: scratch, mountPath: /snapshot}]
  volumes:
    - {name: data, persistentVolumeClaim: {claimName: data-kube-etcd-$1}}
    - {name: scratch, emptyDir: {}}
  tolerations: [{key: node.kubernetes.io/unschedulable, effect: NoSchedule, operator: Exists}]
MANIFEST
}
# Clients that watch have seen higher revisions than those in the snapshot, so the revision is increased, if this version of
# the tool can: 3.5 from 3.5.10 on (etcd.io, Disaster recovery).
TOOL='tool=etcdctl; if command -v etcdutl >/dev/null; then tool=etcdutl; fi; export ETCDCTL_API=3'
INCREASE="$TOOL"'
if "$tool" snapshot restore --help 2>&1 | grep -q bump-revision; then echo "--bump-revision=1000000000 --mark-compacted"; fi'
# $1 name, $2 initial cluster, $3 its token, $4 peer URL, $5 more options
PREPARE="$TOOL"'
set -eu
cd /var/lib/etcd
rm -rf .restored
size=$(stat -c %s /snapshot/snapshot.db)
free=$(df -Pk . | awk "NR == 2 {print \$4}")
[ "$free" -gt $((size / 1024 * 11 / 10 + 65536)) ] || { echo "the volume of $1 has only $free KiB free"; exit 1; }
host=${4#*://}
echo "127.0.0.1 ${host%:*}" >>/etc/hosts # older versions look up the name, which no DNS knows while etcd is stopped
"$tool" snapshot restore /snapshot/snapshot.db $5 --name "$1" --initial-cluster "$2" --initial-cluster-token "$3" \
  --initial-advertise-peer-urls "$4" --data-dir /var/lib/etcd/.restored || { rm -rf .restored; exit 1; }
'
# A running etcd holds a lock on this file.
SWITCH='
set -eu
cd /var/lib/etcd
if [ -e member/snap/db ] && command -v flock >/dev/null; then flock -n member/snap/db true || { echo "etcd is running on this volume"; exit 1; }; fi
if [ -e member ]; then old=.before-restore-$(date +%s); mkdir "$old"; mv member "$old/"; fi
mv .restored/member member
rm -rf .restored
'

wanted=$(of_set '{.spec.replicas}')
if ((wanted == 0)); then wanted=$(size_noted StatefulSet/kube-etcd); fi
((${wanted:-0} > 0)) || stop "StatefulSet $namespace/kube-etcd is scaled to 0, and has no annotation with its former size"
policy=$(of_set '{.spec.persistentVolumeClaimRetentionPolicy.whenScaled}')
[[ $policy != Delete ]] || stop "scaling down would delete the volumes: set persistentVolumeClaimRetentionPolicy.whenScaled of the StatefulSet to Retain"
arguments=$(of_set '{range .spec.template.spec.containers[?(@.name=="kube-etcd")].args[*]}{@}{"\n"}{end}')
cluster=$(sed -n 's/^--initial-cluster=//p' <<<"$arguments")
members=$(seq 0 $((wanted - 1)))
for n in $members; do
  [[ ,$cluster == *",kube-etcd-$n="* ]] || stop "--initial-cluster in the pod template does not name kube-etcd-$n"
  check_node "$n"
done
without=0 unsure=
for n in $members; do if has_no_quorum "$n"; then ((without += 1)); fi; done
((without >= wanted - wanted / 2)) || # otherwise the remaining members could be a quorum
  stop "nothing was changed: it is not certain that the quorum is lost. $unsure"

clients=$(find_clients) || stop "nothing was changed: cannot read what uses etcd from the API server"
start() {
  trap - EXIT
  for n in $members; do kubectl delete pod "etcd-restore-$n" --ignore-not-found >/dev/null || true; done
  scale_up StatefulSet/kube-etcd "$wanted"
}
as_before() { start; start_clients; }
say "there is no quorum: stopping what uses etcd: ${clients//$'\n'/, }"
trap start_clients EXIT
stop_clients
say "stopping the remaining members"
kubectl annotate statefulset kube-etcd "$noted=$wanted" --overwrite >/dev/null
trap as_before EXIT
kubectl scale statefulset kube-etcd --replicas=0 >/dev/null
for n in $members; do # the controller would wait for pods that are not Ready
  kubectl delete pod "kube-etcd-$n" --ignore-not-found --wait=false >/dev/null
done
for n in $members; do gone "kube-etcd-$n"; done

for n in $members; do pod "$n" | kubectl apply --filename - >/dev/null; done
for n in $members; do
  kubectl wait --for=condition=Ready "pod/etcd-restore-$n" --timeout=180s >/dev/null ||
    stop "no data was changed: the volume of kube-etcd-$n cannot be mounted. Starting etcd as it was"
done
more=$(kubectl exec etcd-restore-0 -- sh -c "$INCREASE")
for n in $members; do
  say "preparing kube-etcd-$n"
  peer=$(tr ',' '\n' <<<"$cluster" | sed -n "s/^kube-etcd-$n=//p")
  kubectl exec --stdin "etcd-restore-$n" -- sh -c 'cat >/snapshot/snapshot.db' <"$snapshot"
  kubectl exec "etcd-restore-$n" -- sh -c "$PREPARE" sh "kube-etcd-$n" "$cluster" "$token" "$peer" "$more" >&2 ||
    stop "no data was changed: the snapshot cannot be restored on the volume of kube-etcd-$n. Starting etcd as it was"
done
trap start EXIT # from here on clients stay stopped on failure: only some members may have the new data
for n in $members; do
  still_stopped
  kubectl exec "etcd-restore-$n" -- sh -c "$SWITCH" >&2 ||
    stop "kube-etcd-$n still has its old data, but the members before it have the new: run this again before anything else"
done

say "starting etcd"
start
until=$((SECONDS + 300))
until read_with_quorum 0 >/dev/null; do
  if ((SECONDS >= until)); then
    list_stopped_clients
    stop "the data is restored, but there is no quorum after five minutes: see the logs of kube-etcd-0"
  fi
  sleep 1
done
kubectl annotate statefulset kube-etcd "$noted-" >/dev/null
say "starting what uses etcd"
start_clients
say "etcd of $namespace is running again, restored from $snapshot"
[[ $more ]] || say "this version of etcd cannot increase its revision: restart whatever caches objects (docs/restore.md, step 4)"
