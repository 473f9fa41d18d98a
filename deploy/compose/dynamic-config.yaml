# Temporal's dynamic configuration. By default a task queue has four partitions, and priorities apply within each of them.
# With one partition, the steps of all replacements are dispatched in the priority order of
# docs/contributors/safety.md#one-node-many-etcd-clusters.
matching.numTaskqueueReadPartitions:
  - value: 1
matching.numTaskqueueWritePartitions:
  - value: 1
# By default the server asks an outside host for newer releases, when it starts and once a day.
frontend.enableServerVersionCheck:
  - value: false
