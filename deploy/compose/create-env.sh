#!/bin/sh
# Writes .env and Temporal's certificates for docker-compose.yml, and says how to connect: create-env.sh KUBECONFIG
# Running it again, with or without the argument, keeps what exists and adds what an earlier release did not have.
set -eu
umask 077

here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
credentials=$root/credentials

absolute() {
  folder=$(cd "$(dirname "$1")" && pwd)
  printf '%s\n' "${folder%/}/$(basename "$1")"
}

quoted() {
  printf "'%s'\n" "$(printf '%s\n' "$1" | sed "s/'/'\\\\''/g")"
}

new_password() {
  od -An -N16 -tx1 /dev/urandom | tr -d ' \n'
}

# The value of a variable in .env, without its quotes and its comment. As in Compose, the last line wins.
value_of() {
  sed -n "s/^[[:space:]]*\(export[[:space:]]*\)\{0,1\}$1[[:space:]]*=[[:space:]]*//p" "$root/.env" |
    sed -n "\$!d; s/^'\(.*\)'.*/\1/p; t
      s/^\"\(.*\)\".*/\1/p; t
      s/[[:space:]]#.*//; s/[[:space:]]*\$//; p"
}

# The second template is for Podman's own client, which may also be installed under the name docker.
is_engine_rootless() {
  engine=$(command -v docker || command -v podman) || return 1
  "$engine" info --format '{{.SecurityOptions}}' 2>/dev/null | grep -q name=rootless ||
    "$engine" info --format '{{.Host.Security.Rootless}}' 2>/dev/null | grep -qx true
}

write_env() {
  if [ -f "$1" ] && [ ! -r "$1" ]; then
    echo "You may not read the kubeconfig $1: name a copy that you own." >&2
    exit 1
  fi
  sh "$here/check-files.sh" kubeconfig "$1" "$1"
  kubeconfig=$(absolute "$1")
  sh "$here/check-server.sh" "$kubeconfig"

  user=$(id -u):$(id -g)
  if is_engine_rootless; then
    user=0:0
    echo "The container engine is rootless, so you are the user $user in a container."
  fi

  while IFS= read -r line; do
    case "$line" in
      WORKER_KUBECONFIG=) line="$line'$kubeconfig'" ;;
      WORKER_USER= | API_USER=) line="$line$user" ;;
      *_PASSWORD=) line="$line$(new_password)" ;;
    esac
    printf '%s\n' "$line"
  done <"$root/.env.example" >"$root/.env.new"
  mkdir -p "$root/tokens" # for the API: Docker would create it owned by root, and you could not add tokens
  mv "$root/.env.new" "$root/.env"
  echo "Wrote $root/.env."
}

# The databases have the passwords of an existing .env, so no line of it is changed.
upgrade_env() {
  if [ ! -r "$root/.env" ] || [ ! -w "$root/.env" ]; then
    echo "You may not change $root/.env: run this script as its owner." >&2
    exit 1
  fi
  kubeconfig=$(value_of WORKER_KUBECONFIG)
  kubeconfig=${kubeconfig:-$(value_of KUBECONFIG)}
  if [ $# -eq 1 ] && [ "$(absolute "$1" 2>/dev/null)" != "$kubeconfig" ]; then
    echo "$root/.env exists, and does not name the kubeconfig $1." >&2
    echo "Set WORKER_KUBECONFIG in that file, or keep its kubeconfig with: sh deploy/compose/create-env.sh" >&2
    exit 1
  fi
  chmod go= "$root/.env"
  if [ -z "$(value_of WEB_UI_PASSWORD)" ]; then
    printf '\n%s\n' "WEB_UI_PASSWORD=$(new_password)" >>"$root/.env"
    echo "Added WEB_UI_PASSWORD to $root/.env."
  fi
}

has_certificates() {
  for file in ca.crt server.crt server.key client.crt client.key; do
    [ -s "$credentials/$file" ] || return 1
  done
}

say_how_to_connect() {
  ca=$(quoted "$credentials/ca.crt")
  certificate=$(quoted "$credentials/client.crt")
  key=$(quoted "$credentials/client.key")
  namespace=$(value_of TEMPORAL_NAMESPACE)
  namespace=$(quoted "${namespace:-default}")
  cat <<END

For replace-etcd and the temporal CLI:
  export TEMPORAL_ADDRESS=127.0.0.1:7233 TEMPORAL_NAMESPACE=$namespace
  export TEMPORAL_TLS_SERVER_CA_CERT_PATH=$ca
  export TEMPORAL_TLS_CLIENT_CERT_PATH=$certificate
  export TEMPORAL_TLS_CLIENT_KEY_PATH=$key
For tctl:
  export TEMPORAL_CLI_ADDRESS=127.0.0.1:7233 TEMPORAL_CLI_NAMESPACE=$namespace
  export TEMPORAL_CLI_TLS_CA=$ca
  export TEMPORAL_CLI_TLS_CERT=$certificate
  export TEMPORAL_CLI_TLS_KEY=$key
For Temporal's HTTP API:
  curl --cacert $ca --cert $certificate --key $key https://127.0.0.1:7243/api/v1/namespaces/$namespace/workflows
For the Web UI at http://127.0.0.1:8080, the user is admin, and this command shows the password:
  grep WEB_UI_PASSWORD= $(quoted "$root/.env")

Next: docker compose up --build --detach || docker compose logs setup files temporal-schema temporal-namespace
END
}

if [ -e "$root/.env" ] && [ $# -le 1 ]; then
  upgrade_env "$@"
elif [ $# -eq 1 ]; then
  write_env "$1"
else
  echo "Name the kubeconfig of the admin cluster: sh deploy/compose/create-env.sh ~/.kube/admin-cluster" >&2
  exit 2
fi
if ! has_certificates; then
  sh "$here/create-certificates.sh" "$credentials"
  echo "Wrote Temporal's certificates into $credentials."
fi
say_how_to_connect
