# Exactly the permissions that the worker needs in the admin cluster: its ServiceAccount, the permissions on nodes, and
# those in the namespaces of one user cluster of GKE on-prem. The preflight reports each permission that is missing.
#
#   kubectl apply -f rbac.yaml                                       # user-cluster-1
#   sed 's/user-cluster-1/NAME/g' rbac.yaml | kubectl apply -f -     # for each further user cluster
#   kubectl apply -f rbac.yaml -l 'replace-etcd/drain!=node'         # only for drain: replica, without access to other pods
#   kubectl apply -f rbac.yaml -l '!replace-etcd/new-volume'         # without --new-volume, which deletes claims
#
# For every other product, namespace/ has the permissions in the namespace of its etcd (docs/team/permissions.md).
# A repair or a recovery also needs the two files in recovery/.
#
# Set REPLACE_ETCD_NAMESPACES to these user clusters, separated by commas, so that the worker does not need to list
# ConfigMaps cluster-wide. The names of objects are the defaults of the settings; if a REPLACE_ETCD_ setting changes one,
# change it here, too. docs/team/threat-model.md says what these permissions amount to.
apiVersion: v1
kind: Namespace
metadata:
  name: replace-etcd
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: replace-etcd
  namespace: replace-etcd
---
# For the node of the failed member: cordon it, taint it, annotate it with the run that uses it, and see whether the
# volume can move to another node.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: replace-etcd-nodes
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list, watch, patch]
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: replace-etcd-nodes
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: replace-etcd-nodes}
subjects:
  - {kind: ServiceAccount, name: replace-etcd, namespace: replace-etcd}
---
# Optional: without it, a node stays locked if the namespace of the lock's holder is deleted.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: replace-etcd-read-namespaces
  labels: {replace-etcd/optional: read-namespaces}
rules:
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: replace-etcd-read-namespaces
  labels: {replace-etcd/optional: read-namespaces}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: replace-etcd-read-namespaces}
subjects:
  - {kind: ServiceAccount, name: replace-etcd, namespace: replace-etcd}
---
# Only for `drain: node`: list and evict the other pods of the node, in all namespaces.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: replace-etcd-drain-node
  labels: {replace-etcd/drain: node, replace-etcd/optional: drain-nodes}
rules:
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: replace-etcd-drain-node
  labels: {replace-etcd/drain: node, replace-etcd/optional: drain-nodes}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: replace-etcd-drain-node}
subjects:
  - {kind: ServiceAccount, name: replace-etcd, namespace: replace-etcd}
---
# Only for --new-volume: keep the old volume, and find and reserve a volume for the new claim.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: replace-etcd-new-volume
  labels: {replace-etcd/new-volume: "true", replace-etcd/optional: new-volumes}
rules:
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [list, patch]
  - apiGroups: [storage.k8s.io]
    resources: [storageclasses]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: replace-etcd-new-volume
  labels: {replace-etcd/new-volume: "true", replace-etcd/optional: new-volumes}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: replace-etcd-new-volume}
subjects:
  - {kind: ServiceAccount, name: replace-etcd, namespace: replace-etcd}
---
# Only for --new-volume: delete the claim, so that it is created again.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: replace-etcd-new-volume
  namespace: user-cluster-1
  labels: {replace-etcd/new-volume: "true", replace-etcd/optional: new-volumes}
rules:
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: replace-etcd-new-volume
  namespace: user-cluster-1
  labels: {replace-etcd/new-volume: "true", replace-etcd/optional: new-volumes}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: replace-etcd-new-volume}
subjects:
  - {kind: ServiceAccount, name: replace-etcd, namespace: replace-etcd}
---
# The last heartbeat of a node.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: replace-etcd
  namespace: kube-node-lease
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: replace-etcd
  namespace: kube-node-lease
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: replace-etcd}
subjects:
  - {kind: ServiceAccount, name: replace-etcd, namespace: replace-etcd}
---
# The ConfigMap that stops all replacements (REPLACE_ETCD_STOP_CONFIG_MAP).
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: replace-etcd
  namespace: kube-system
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [replace-etcd-stop]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: replace-etcd
  namespace: kube-system
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: replace-etcd}
subjects:
  - {kind: ServiceAccount, name: replace-etcd, namespace: replace-etcd}
---
# Check that the user cluster uses kubeception and is not being changed.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: replace-etcd
  namespace: user-cluster-1-gke-onprem-mgmt
  labels: {replace-etcd/product: gke-on-prem}
rules:
  - apiGroups: [onprem.cluster.gke.io]
    resources: [onpremuserclusters]
    resourceNames: [user-cluster-1]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: replace-etcd
  namespace: user-cluster-1-gke-onprem-mgmt
  labels: {replace-etcd/product: gke-on-prem}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: replace-etcd}
subjects:
  - {kind: ServiceAccount, name: replace-etcd, namespace: replace-etcd}
---
# The etcd of one user cluster. No access to Secrets is needed: the pod's spec names the Secret with the certificates.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: replace-etcd
  namespace: user-cluster-1
rules:
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch, create, delete]
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
  - apiGroups: [""]
    resources: [pods/exec]
    verbs: [get, create]  # exec by WebSocket is a get, and from Kubernetes 1.35 on also a create
  - apiGroups: [""]
    resources: [pods/log]
    verbs: [get]  # optional: without it, a member that crashes is replaced although the cause is not known
  - apiGroups: [""]
    resources: [pods]
    verbs: [patch]  # optional: only for data on a hostPath or in an emptyDir
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [kube-etcd]
    verbs: [get, list, watch, patch]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [create]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    resourceNames: [kube-etcd-pdb]
    verbs: [get, patch, delete]
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [create]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [kube-etcd-replacement]
    verbs: [get, update, delete]
  # Only if etcd takes --initial-cluster-state from a ConfigMap: the worker edits the flag in a copy. Reading the
  # original ConfigMap is covered by the next rules.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [kube-etcd-replacement-options]
    verbs: [get, update, delete]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [create]  # optional: only for --new-volume, which tries the new volume before the member is removed
  # Optional, for checks of what the pod template names: the Service of the members, and ConfigMaps with options of etcd.
  # You can restrict this with resourceNames. Whoever may create Pods here can mount every ConfigMap anyway.
  - apiGroups: [""]
    resources: [services, configmaps]
    verbs: [get]
  - apiGroups: [apps]
    resources: [controllerrevisions]
    verbs: [get, list]  # optional: without them, the diagnosis cannot advise a rollback of the pod template
  # Not needed for GKE on-prem: you can delete these three rules. They let the worker find a StatefulSet and a PDB whose
  # names are not configured, and make a headless Service publish the new member before it is Ready. You can restrict
  # the rule for the Service with resourceNames.
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [list]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [list]
  - apiGroups: [""]
    resources: [services]
    verbs: [patch]
  - apiGroups: [""]
    resources: [events]
    verbs: [create, list]  # optional: without them, a replacement continues with a warning
  # Optional, for `drill`: a Job that owns the drill's Pods, and the Services that must not select those Pods.
  - apiGroups: [batch]
    resources: [jobs]
    verbs: [create]
  - apiGroups: [batch]
    resources: [jobs]
    resourceNames: [replace-etcd-drill]
    verbs: [get, patch, delete]
  - apiGroups: [""]
    resources: [services]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: replace-etcd
  namespace: user-cluster-1
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: replace-etcd}
subjects:
  - {kind: ServiceAccount, name: replace-etcd, namespace: replace-etcd}
