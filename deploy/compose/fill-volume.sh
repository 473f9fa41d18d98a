#!/bin/sh
# Fills the volume that the other containers mount: fill-volume.sh CREDENTIALS VOLUME
# They cannot mount the originals, which may be readable by their owner only.
set -eu
umask 077

originals=$(dirname "$0") credentials=$1 volume=$2

if [ ! -s "$credentials/client.key" ]; then
  echo "The folder credentials has no certificates: run sh deploy/compose/create-env.sh" >&2
  exit 1
fi

copy_credentials() {
  owner=$1 folder=$2
  mkdir -p "$folder"
  cp "$credentials"/*.crt "$credentials"/*.key "$folder"
  chown -R "$owner" "$folder"
}

install -m 644 "$originals"/*.sh "$originals"/*.yaml "$originals"/*.caddyfile "$volume"
install -m 755 "$(command -v caddy)" "$volume" # a static program, which runs in Temporal's images too
copy_credentials "$WORKER_USER" "$volume/credentials"
copy_credentials "$API_USER" "$volume/api-credentials"
