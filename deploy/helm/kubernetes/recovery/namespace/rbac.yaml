# What a repair or a recovery needs in the namespace of an etcd, beyond the permissions of a replacement.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: replace-etcd-recovery
  labels: {replace-etcd/optional: recovery}
rules:
  # The record of a recovery.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [kube-etcd-replacement-recovery]
    verbs: [get, update, delete]
  # Find etcd's clients, and scale them and etcd to 0 and back.
  - apiGroups: [apps]
    resources: [deployments, statefulsets]
    verbs: [get, list, patch]
  - apiGroups: [apps]
    resources: [daemonsets]
    verbs: [list]
  - apiGroups: [batch]
    resources: [cronjobs]
    verbs: [list]
  - apiGroups: [""]
    resources: [services]
    verbs: [list]
  # Hand the members' pods, which the worker starts all at once, to their StatefulSet. Stop etcd inside a pod, as
  # for a change of root's password, which needs no permission on Secrets.
  - apiGroups: [""]
    resources: [pods]
    verbs: [patch]
  # A repair rolls back to an earlier pod template, and checks that a ResourceQuota admits the changed pods.
  - apiGroups: [apps]
    resources: [controllerrevisions]
    verbs: [get, list]
  - apiGroups: [""]
    resources: [resourcequotas]
    verbs: [list]
  # Only to repair an option that etcd takes from a ConfigMap. You can restrict this rule with resourceNames.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [patch]
  # Only to create the headless Service again if it was deleted.
  - apiGroups: [""]
    resources: [services]
    verbs: [create]
  # A new claim for a member whose node or claim is lost. That also needs the permissions of the switch new-volumes.
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [create, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: replace-etcd-recovery
  labels: {replace-etcd/optional: recovery}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: replace-etcd-recovery}
subjects:
  - {kind: ServiceAccount, name: replace-etcd, namespace: replace-etcd}
