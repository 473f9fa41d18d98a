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
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: replace-etcd-drain-node
  labels: {replace-etcd/drain: node}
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
  labels: {replace-etcd/drain: node}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: replace-etcd-drain-node}
subjects:
  - {kind: ServiceAccount, name: replace-etcd, namespace: replace-etcd}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: replace-etcd-new-volume
  labels: {replace-etcd/new-volume: "true"}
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
  labels: {replace-etcd/new-volume: "true"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: replace-etcd-new-volume}
subjects:
  - {kind: ServiceAccount, name: replace-etcd, namespace: replace-etcd}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: replace-etcd-new-volume
  namespace: user-cluster-1
  labels: {replace-etcd/new-volume: "true"}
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
  labels: {replace-etcd/new-volume: "true"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: replace-etcd-new-volume}
subjects:
  - {kind: ServiceAccount, name: replace-etcd, namespace: replace-etcd}
---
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
    verbs: [get, create]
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
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [kube-etcd-replacement-options]
    verbs: [get, update, delete]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get]
  - apiGroups: [""]
    resources: [services, configmaps]
    verbs: [get]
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
    verbs: [create, list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: replace-etcd
  namespace: user-cluster-1
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: replace-etcd}
subjects:
  - {kind: ServiceAccount, name: replace-etcd, namespace: replace-etcd}
