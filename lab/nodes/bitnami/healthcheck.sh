#!/bin/bash
# Simulates the probe of the image bitnami/etcd: whether this member serves requests, which needs a quorum.
exec etcdctl --cacert "$ETCD_TRUSTED_CA_FILE" --cert "$ETCD_CERT_FILE" --key "$ETCD_KEY_FILE" \
  --user "root:$ETCD_ROOT_PASSWORD" --endpoints "${ETCD_ADVERTISE_CLIENT_URLS%%,*}" endpoint health
