# All manifests are those of ../kubernetes; docs/install.md has an example.

# Where you have pushed the image that the Dockerfile builds.
image: replace-etcd:0.3.0

# The user clusters: the worker gets permissions in the two namespaces of each. At least one is required.
userClusters: []

# The admin cluster's name, where several share a Temporal namespace (docs/settings.md).
adminCluster: ""

# Whether `drain: node` is possible: grants the permissions to list and evict the pods of all namespaces.
drainNodes: true

# Settings of the worker and the API, as text (docs/settings.md, docs/api.md). Secret values belong in a Secret.
settings: {}

# A PersistentVolumeClaim for snapshots that all workers can mount.
snapshotClaim: ""

# Merged into the spec of every Pod: nodeSelector, tolerations, imagePullSecrets.
pod: {}

# Whether to install the HTTP API. It needs the Secrets replace-etcd-api and replace-etcd-tokens.
api: false
