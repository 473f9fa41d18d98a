apiVersion: v2
name: replace-etcd
description: The worker of replace-etcd with its rights, and the HTTP API
version: 0.11.0
appVersion: 0.11.0
