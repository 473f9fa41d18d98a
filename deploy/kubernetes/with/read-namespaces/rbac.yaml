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
