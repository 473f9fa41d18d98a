# What every replacement needs in the namespace of an etcd.
# docs/team/threat-model.md says what these permissions amount to.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: replace-etcd-members
rules:
  # You can restrict the first two rules with resourceNames. Overlays patch them by position, so keep them first.
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [list, watch, patch]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [patch, delete]
  # Never restricted: the worker tries the default names first, and has to be told that these objects do not exist.
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, create]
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
    resources: [persistentvolumeclaims]
    verbs: [get]
  # The record of a replacement (REPLACE_ETCD_RECORD), which has this name for every product.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [create]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [kube-etcd-replacement]
    verbs: [get, update, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: replace-etcd-members
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: replace-etcd-members}
subjects:
  - {kind: ServiceAccount, name: replace-etcd, namespace: replace-etcd}
