#!/bin/sh
# Runs a server that listens on the container's loopback, and Caddy in front of it: behind-proxy.sh CADDYFILE COMMAND...
# Both are in one container, because a container that joins the network of another loses it when that one restarts.
set -eu

caddyfile=$1
shift

# If the proxy exits, the server is stopped too, so that the engine restarts both.
(
  XDG_DATA_HOME=${TMPDIR:-/tmp} XDG_CONFIG_HOME=${TMPDIR:-/tmp} \
    "$(dirname "$0")/caddy" run --adapter caddyfile --config "$caddyfile" || true
  kill $$
) &
exec "$@"
