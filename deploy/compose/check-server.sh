#!/bin/sh
# Refuses a kubeconfig that leads to the loopback, which inside a container is the container: check-server.sh KUBECONFIG
# Nothing is looked up or contacted.
set -euf

kubeconfig=$1

# The URL that the worker connects to: the proxy of the current context's cluster if it has one, else its server.
current_url() {
  kubectl --kubeconfig "$kubeconfig" config view --minify \
    --output 'jsonpath={.clusters[0].cluster.proxy-url} {.clusters[0].cluster.server}' 2>/dev/null | awk '{print $1}'
}

# Without kubectl, the current context is not known, so every value of a field is taken from the YAML or JSON.
values_of() {
  sed 's/^[[:space:]]*#.*//; s/[[:space:]]#.*//' "$kubeconfig" | tr -d "\"'\r" | tr ',{}' '[\n*]' |
    sed -n "s/^[[:space:]]*$1:[[:space:]]*\([^[:space:]]*\).*/\1/p"
}

without_scheme_and_password() {
  printf '%s\n' "$1" | sed 's|^[A-Za-z0-9]*://||; s|^[^/]*@||; s|/.*||'
}

is_loopback() {
  name='([^:]*\.)?localhost[46]?(\.localdomain[46]?)?\.?|ip6-(localhost|loopback)'
  ipv4='(127|0)(\.[0-9]+){0,3}'
  ipv6="\[([0:]*1?|[0:]*ffff:($ipv4|7f[0-9a-f]{2}:[0-9a-f]+))\]"
  printf '%s\n' "$1" | grep -Eiq "^($name|$ipv4|$ipv6)?(:[0-9]+)?\$"
}

urls=$(current_url)
if [ -z "$urls" ]; then urls="$(values_of proxy-url) $(values_of server)"; fi

unreachable='' reachable=''
for url in $urls; do
  address=$(without_scheme_and_password "$url")
  if is_loopback "$address"; then unreachable=$address; else reachable=$address; fi
done

if [ -n "$unreachable" ]; then
  {
    echo "The kubeconfig $kubeconfig connects to $unreachable, which inside a container is the container itself."
    if [ -n "$reachable" ]; then
      echo "The file also names $reachable. Install kubectl, so that only the current context is checked."
    fi
    echo "Name a copy whose server, or proxy-url, is an address that containers reach."
    echo "If the API server's certificate lacks that address, set tls-server-name to the present host of the server."
    echo "If the cluster is reachable only on the loopback, run the worker as a process: docs/team/compose.md#a-process"
  } >&2
  exit 1
fi
