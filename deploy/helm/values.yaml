# docs/team/helm.md has an example. The folder `kubernetes` has copies of ../kubernetes: edit the originals, then
# run `make chart`.

# Where you have pushed the image that the Dockerfile builds. If empty, the chart of a release uses that release's image,
# and the chart in a checkout uses replace-etcd, with the chart's appVersion.
image: ""

# The namespaces with an etcd of any product. An entry is a name, or restricts which objects the worker may change:
#   - {name: kamaji-system, statefulSets: [kamaji-etcd], podDisruptionBudgets: [kamaji-etcd-pdb]}
# If the etcd has no PodDisruptionBudget, name the temporary one: STATEFULSET-pdb.
namespaces: []

# The user clusters of GKE on-prem: the worker gets permissions in the two namespaces of each, for the vendor's names.
# At least one entry is required, here or in `namespaces`.
userClusters: []

# The Temporal namespace of the worker and the API (TEMPORAL_NAMESPACE), which must exist. If empty: default.
# The server has no default: name it in settings.TEMPORAL_ADDRESS.
temporalNamespace: ""

# The admin cluster's name, where several share a Temporal namespace (docs/team/install.md#several-clusters).
adminCluster: ""

# With false, the chart creates only Roles in `namespaces`, so the admin of a namespace can install it. The worker then
# replaces members only in place, and its fleet-wide stop is the ConfigMap replace-etcd-stop in the release's namespace.
clusterWide: true

# The optional permissions; docs/team/permissions.md says what the worker cannot do without each.
drainNodes: true      # list and evict the pods of all namespaces
newVolumes: true      # list and patch all PersistentVolumes, delete claims
events: true          # create and list Events
readTemplate: true    # read Services and ConfigMaps
findNames: true       # list StatefulSets, PodDisruptionBudgets and NetworkPolicies
patchServices: true   # patch Services
copyConfigMaps: true  # update and delete the worker's copy of etcd's ConfigMap
# With null, these are granted for `namespaces`, but not for `userClusters`.
readLogs: null        # read pod logs
patchPods: null       # patch pods
createClaims: null    # create claims
readNamespaces: null  # read Namespace objects
drill: null           # create the drill's Job, and list Services
# The permissions for `replace-etcd recover`, which every repair needs, such as that of a full database: patch every
# workload and ConfigMap in these namespaces, and list the workloads of all others.
recovery: false

# Settings of the worker and the API, by name (docs/reference/settings.md). Secret values belong in the Secrets
# replace-etcd-worker and replace-etcd-api.
# Two choices are required, here or in the Secret replace-etcd-worker:
#   REPLACE_ETCD_AUDIT: a PostgreSQL URL, or none
#   REPLACE_ETCD_SNAPSHOT_DIR: s3://, gs:// or az:// with BUCKET/PREFIX, or none; not needed with snapshotClaim
settings: {}

# A PersistentVolumeClaim for snapshots that all workers can mount, in place of a bucket.
snapshotClaim: ""

# The requests and limits of the worker's container. If empty, it requests 100m of CPU and 256Mi, and has no limits.
resources: {}
# Those of the API's container. If empty, it requests 50m of CPU and 128Mi, and has no limits.
apiResources: {}

# Merged into the spec of every Pod: nodeSelector, tolerations, imagePullSecrets.
pod: {}

# Whether to install the HTTP API. It needs the Secrets replace-etcd-api and replace-etcd-tokens.
api: false
