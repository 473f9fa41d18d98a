#!/usr/bin/env bash
# Makes a folder for KUBEBUILDER_ASSETS from one compressed program that is each component that it is called as.
# kube-proxy is that of `make programs`, which may be three releases older than the API server.
set -euo pipefail
[[ $# == 2 ]] || { echo "usage: $0 PROGRAM.xz FOLDER" >&2; exit 2; }
archive=$1 folder=$2
root=$(dirname "$(readlink --canonicalize "$0")")/..

mkdir --parents "$folder"
xz --decompress --stdout "$archive" >"$folder/kubectl"
chmod +x "$folder/kubectl"
for name in kube-apiserver kube-controller-manager kube-scheduler kubelet; do
  ln --force "$folder/kubectl" "$folder/$name"
done
proxy=$(cd "$root" && KUBEBUILDER_ASSETS='' .venv/bin/python -c 'from lab.binaries import node_folder; print(node_folder())')
cp "$proxy/kube-proxy" "$folder/"
