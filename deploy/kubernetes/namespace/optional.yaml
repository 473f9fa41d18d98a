# The optional permissions in the namespace of an etcd. The label names the switch of each (docs/team/permissions.md).
#
# Diagnose why a member crashes.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: replace-etcd-members-read-logs
  labels: {replace-etcd/optional: read-logs}
rules:
  - apiGroups: [""]
    resources: [pods/log]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: replace-etcd-members-read-logs
  labels: {replace-etcd/optional: read-logs}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: replace-etcd-members-read-logs}
subjects:
  - {kind: ServiceAccount, name: replace-etcd, namespace: replace-etcd}
---
# Report the phases of a replacement, and quote the Events that say why a pod is not created.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: replace-etcd-members-events
  labels: {replace-etcd/optional: events}
rules:
  - apiGroups: [""]
    resources: [events]
    verbs: [create, list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: replace-etcd-members-events
  labels: {replace-etcd/optional: events}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: replace-etcd-members-events}
subjects:
  - {kind: ServiceAccount, name: replace-etcd, namespace: replace-etcd}
---
# Check what the pod template names: the Service of the members, and ConfigMaps with options of etcd.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: replace-etcd-members-read-template
  labels: {replace-etcd/optional: read-template}
rules:
  - apiGroups: [""]
    resources: [services, configmaps]
    verbs: [get]
  - apiGroups: [apps]
    resources: [controllerrevisions]  # earlier pod templates: for a pod that OrderedReady holds back, and for remedies
    verbs: [get, list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: replace-etcd-members-read-template
  labels: {replace-etcd/optional: read-template}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: replace-etcd-members-read-template}
subjects:
  - {kind: ServiceAccount, name: replace-etcd, namespace: replace-etcd}
---
# Find a StatefulSet and a PodDisruptionBudget whose names are not configured, and the NetworkPolicies that select etcd.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: replace-etcd-members-find-names
  labels: {replace-etcd/optional: find-names}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [list]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [list]
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: replace-etcd-members-find-names
  labels: {replace-etcd/optional: find-names}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: replace-etcd-members-find-names}
subjects:
  - {kind: ServiceAccount, name: replace-etcd, namespace: replace-etcd}
---
# Make a headless Service publish the new member before it is Ready.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: replace-etcd-members-patch-services
  labels: {replace-etcd/optional: patch-services}
rules:
  - apiGroups: [""]
    resources: [services]
    verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: replace-etcd-members-patch-services
  labels: {replace-etcd/optional: patch-services}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: replace-etcd-members-patch-services}
subjects:
  - {kind: ServiceAccount, name: replace-etcd, namespace: replace-etcd}
---
# For data on a hostPath or in an emptyDir: label the new pod with the StatefulSet's revision.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: replace-etcd-members-patch-pods
  labels: {replace-etcd/optional: patch-pods}
rules:
  - apiGroups: [""]
    resources: [pods]
    verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: replace-etcd-members-patch-pods
  labels: {replace-etcd/optional: patch-pods}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: replace-etcd-members-patch-pods}
subjects:
  - {kind: ServiceAccount, name: replace-etcd, namespace: replace-etcd}
---
# If etcd takes --initial-cluster-state from a ConfigMap, edit the flag in a copy.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: replace-etcd-members-copy-config-maps
  labels: {replace-etcd/optional: copy-config-maps}
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [kube-etcd-replacement-options]
    verbs: [get, update, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: replace-etcd-members-copy-config-maps
  labels: {replace-etcd/optional: copy-config-maps}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: replace-etcd-members-copy-config-maps}
subjects:
  - {kind: ServiceAccount, name: replace-etcd, namespace: replace-etcd}
---
# For --new-volume: delete the claim, so that it is created again.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: replace-etcd-members-new-volumes
  labels: {replace-etcd/optional: new-volumes}
rules:
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: replace-etcd-members-new-volumes
  labels: {replace-etcd/optional: new-volumes}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: replace-etcd-members-new-volumes}
subjects:
  - {kind: ServiceAccount, name: replace-etcd, namespace: replace-etcd}
---
# For --new-volume: try the new volume with a claim of its own, before the member is removed.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: replace-etcd-members-create-claims
  labels: {replace-etcd/optional: create-claims}
rules:
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: replace-etcd-members-create-claims
  labels: {replace-etcd/optional: create-claims}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: replace-etcd-members-create-claims}
subjects:
  - {kind: ServiceAccount, name: replace-etcd, namespace: replace-etcd}
---
# For `drill`: a Job that owns the drill's Pods, and the Services that must not select those Pods.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: replace-etcd-members-drill
  labels: {replace-etcd/optional: drill}
rules:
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
  name: replace-etcd-members-drill
  labels: {replace-etcd/optional: drill}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: replace-etcd-members-drill}
subjects:
  - {kind: ServiceAccount, name: replace-etcd, namespace: replace-etcd}
