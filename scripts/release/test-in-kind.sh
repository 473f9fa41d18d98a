#!/usr/bin/env bash
# Loads the archive of an image into a new kind cluster, and replaces a member with that image and the chart.
set -euo pipefail
[[ $# == 3 ]] || { echo "usage: $0 ARCHIVE CHART IMAGE:TAG" >&2; exit 2; }
archive=$1 chart=$2 image=$3

# The default of kind 0.33.0. Without it, each new kind on the runner would change what a release is tested on.
node_image=kindest/node:v1.37.0@sha256:a1ed56cfb0e7b93589bdf97c8cd566405a265939e3620fc4f5de89adff580ae5

work=$(mktemp --directory)
cluster=replace-etcd-$$
trap 'kind delete cluster --name "$cluster" --kubeconfig "$work/kubeconfig"; rm --recursive --force "$work"' EXIT

kind create cluster --name "$cluster" --image "$node_image" --kubeconfig "$work/kubeconfig" --wait 5m --config - <<'END'
apiVersion: kind.x-k8s.io/v1alpha4
kind: Cluster
nodes: [{role: control-plane}, {role: worker}, {role: worker}, {role: worker}]
END
kind load image-archive --name "$cluster" "$archive"
"$(dirname "$0")/replace-member.sh" "$work/kubeconfig" "$chart" "$image"
