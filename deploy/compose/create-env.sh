#!/bin/sh
# Writes .env for docker-compose.yml from .env.example, with new passwords: create-env.sh KUBECONFIG
set -eu
umask 077

if [ $# -ne 1 ]; then
  echo "Name the kubeconfig of the admin cluster: sh deploy/compose/create-env.sh ~/.kube/admin-cluster" >&2
  exit 2
fi
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
if [ -e "$root/.env" ]; then
  echo "$root/.env exists, and the databases have its passwords: edit it instead." >&2
  exit 1
fi
if [ -f "$1" ] && [ ! -r "$1" ]; then
  echo "You may not read the kubeconfig $1: name a copy that you own." >&2
  exit 1
fi
sh "$here/check-files.sh" kubeconfig "$1" "$1"
kubeconfig=$(cd "$(dirname "$1")" && pwd)/$(basename "$1")
sh "$here/check-server.sh" "$kubeconfig"

# The second template is for Podman's own client, which may also be installed under the name docker.
is_engine_rootless() {
  engine=$(command -v docker || command -v podman) || return 1
  "$engine" info --format '{{.SecurityOptions}}' 2>/dev/null | grep -q name=rootless ||
    "$engine" info --format '{{.Host.Security.Rootless}}' 2>/dev/null | grep -qx true
}

user=$(id -u):$(id -g)
if is_engine_rootless; then
  user=0:0
  echo "The container engine is rootless, so you are the user $user in a container."
fi

while IFS= read -r line; do
  case "$line" in
    WORKER_KUBECONFIG=) line="$line'$kubeconfig'" ;;
    WORKER_USER= | API_USER=) line="$line$user" ;;
    *_PASSWORD=) line="$line$(od -An -N16 -tx1 /dev/urandom | tr -d ' \n')" ;;
  esac
  printf '%s\n' "$line"
done <"$root/.env.example" >"$root/.env.new"
mkdir -p "$root/tokens" # for the API: Docker would create it owned by root, and you could not add tokens
mv "$root/.env.new" "$root/.env"
echo "Wrote $root/.env. Next: docker compose up --build --detach || docker compose logs files temporal-schema"
