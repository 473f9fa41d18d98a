#!/bin/bash
# Simulates how the entrypoint of the image bitnami/etcd 3.6 manages the membership. The Helm chart has no part in
# that: nothing in the StatefulSet says `new` or `existing`.
#
# Without data it assumes a new cluster while any listed member does not answer; otherwise it removes its own old
# member and adds itself as a voter. With data it adds itself again if etcd cannot start from that data, or reports that
# the member was removed. With ETCD_DISASTER_RECOVERY and too few healthy peers it deletes its data, and then fails to
# restore a snapshot. Configuration files and enabling authentication are not simulated.
set -uo pipefail
trap 'exit 143' TERM

joined="$ETCD_DATA_DIR/new_member_envs"
client=(--cacert "$ETCD_TRUSTED_CA_FILE" --cert "$ETCD_CERT_FILE" --key "$ETCD_KEY_FILE" --user "root:$ETCD_ROOT_PASSWORD")
IFS=, read -ra initial <<<"$ETCD_INITIAL_CLUSTER"

endpoints() { # of every pod that the headless Service names
  local pods
  pods=$(getent ahostsv4 "$ETCD_CLUSTER_DOMAIN" | awk '{print $1}' | sort -u | wc -l)
  for ((i = 0; i < pods; i++)); do echo "https://$MY_STS_NAME-$i.$ETCD_CLUSTER_DOMAIN:2379"; done
}

all() { endpoints | paste -sd,; }

healthy() { # the other members that answer, if they are a majority of the pods
  local pods=0 found=()
  for endpoint in $(endpoints); do
    pods=$((pods + 1))
    [[ $endpoint == *"//$MY_POD_NAME."* ]] && continue
    etcdctl "${client[@]}" --endpoints "$endpoint" endpoint health &>/dev/null && found+=("$endpoint")
  done
  ((${#found[@]} >= (pods + 1) / 2)) && (IFS=, && echo "${found[*]}")
}

join() {
  local old others
  until others=$(healthy); do sleep 1; done # ten seconds in the image
  old=$(etcdctl "${client[@]}" --endpoints "$others" member list | grep -F "$ETCD_INITIAL_ADVERTISE_PEER_URLS" | cut -d, -f1)
  [[ -z $old ]] || etcdctl "${client[@]}" --endpoints "$others" member remove "$old"
  mkdir -p "$ETCD_DATA_DIR"
  etcdctl "${client[@]}" --endpoints "$others" member add "$ETCD_NAME" --peer-urls "$ETCD_INITIAL_ADVERTISE_PEER_URLS" |
    grep ^ETCD_ >"$joined"
}

still_a_member() { # judged by etcd's output at start-up
  local line log process said=1
  log=$(mktemp)
  etcd &>"$log" &
  process=$!
  while read -r line; do
    case $line in
      *"established TCP streaming connection with remote peer"*) said=0 && break ;;
      *"permanently removed from the cluster"* | *"ID mismatch"* | *'"level":"fatal"'* | "panic: "*) break ;;
    esac
  done < <(tail -n +1 -f --pid=$process "$log")
  kill $process 2>/dev/null
  wait $process
  rm "$log"
  return $said
}

if [[ -z $(ls -A "$ETCD_DATA_DIR" 2>/dev/null) ]]; then
  if ((${#initial[@]} > 1)) && etcdctl "${client[@]}" --endpoints "$(all)" endpoint status --cluster; then
    join
  fi
elif ! healthy; then
  [[ ${ETCD_DISASTER_RECOVERY:-no} == no ]] || { rm -rf "$ETCD_DATA_DIR"; exit 1; }
elif ! still_a_member; then
  rm -rf "$ETCD_DATA_DIR"
  join
fi
if [[ -f $joined ]]; then
  while IFS='=' read -r name value; do export "$name=${value//\"/}"; done <"$joined"
fi
exec etcd
