#!/bin/bash
# The steps of the vendor's restore from a snapshot, without its pauses and its waits for SIGTERM: vendor_restore.sh SNAPSHOT
set -euo pipefail
snapshot=$1
k() { kubectl --namespace user-cluster-1 "$@"; }
members=$(k get statefulset kube-etcd --output 'jsonpath={.spec.template.spec.containers[0].args}' |
  grep --only-matching -- '--initial-cluster=[^"]*')

k get poddisruptionbudget kube-apiserver-pdb --output json >budget.json
k delete poddisruptionbudget kube-apiserver-pdb
k scale statefulset/kube-apiserver deployment/gke-master-etcd-maintenance --replicas=0

for n in 0 1 2; do
  k apply --filename - <<POD
apiVersion: v1
kind: Pod
metadata: {name: etcd-utility-$n}
spec:
  containers:
    - name: etcd-utility
      image: gcr.io/gke-on-prem-release/etcd-util:latest
      command: [/bin/sh, -c, "trap exit TERM; sleep 3000 & wait"] # the vendor's Pod ignores SIGTERM
      volumeMounts: [{name: data, mountPath: /var/lib/etcd}, {name: scratch, mountPath: /scratch}]
  volumes:
    - {name: data, persistentVolumeClaim: {claimName: data-kube-etcd-$n}}
    - {name: scratch, emptyDir: {}}
POD
  k wait --for=condition=Ready "pod/etcd-utility-$n" --timeout=120s
  k exec --stdin "etcd-utility-$n" -- sh -c 'cat >/scratch/snapshot.db' <"$snapshot"
  k exec "etcd-utility-$n" -- sh -ec "
    etcdutl snapshot restore /scratch/snapshot.db --data-dir=/scratch/new --name=kube-etcd-$n $members \
      --initial-cluster-token=restored --initial-advertise-peer-urls=$(tr , '\n' <<<"${members#*=}" | sed -n "s/^kube-etcd-$n=//p")
    rm -rf /var/lib/etcd/member
    cp -R /scratch/new/member /var/lib/etcd/"
  k delete pod "etcd-utility-$n"
done

k rollout restart statefulset/kube-etcd
k rollout status statefulset/kube-etcd --timeout=600s
k scale statefulset/kube-apiserver --replicas=3
k scale deployment/gke-master-etcd-maintenance --replicas=1
k create --filename <(grep --invert-match '"resourceVersion"' budget.json)
