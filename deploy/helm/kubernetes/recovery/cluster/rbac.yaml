# Find etcd's clients in other namespaces, so that the plan of a recovery can name them.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: replace-etcd-recovery
  labels: {replace-etcd/optional: recovery}
rules:
  - apiGroups: [apps]
    resources: [deployments, statefulsets, daemonsets]
    verbs: [list]
  - apiGroups: [batch]
    resources: [cronjobs]
    verbs: [list]
  # See whether Argo CD is paused. Without this rule, a person has to state the pause.
  - apiGroups: [argoproj.io]
    resources: [applications]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: replace-etcd-recovery
  labels: {replace-etcd/optional: recovery}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: replace-etcd-recovery}
subjects:
  - {kind: ServiceAccount, name: replace-etcd, namespace: replace-etcd}
