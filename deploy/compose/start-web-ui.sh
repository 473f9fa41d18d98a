#!/bin/sh
# Runs Temporal's Web UI on the container's loopback, behind a proxy that asks for WEB_UI_PASSWORD.
set -eu

here=$(dirname "$0")

# The image has no variable for the address to listen on. The Web UI reads base.yaml before the image's own file.
config=${TMPDIR:-/tmp}/web-ui
mkdir -p "$config"
cp config/docker.yaml "$config"
echo 'host: 127.0.0.1' >"$config/base.yaml"

WEB_UI_PASSWORD_HASH=$(printf '%s\n' "$WEB_UI_PASSWORD" | "$here/caddy" hash-password --bcrypt-cost 10)
export WEB_UI_PASSWORD_HASH
exec sh "$here/behind-proxy.sh" "$here/web-ui.caddyfile" ./ui-server --root "$config" --config . --env docker start
