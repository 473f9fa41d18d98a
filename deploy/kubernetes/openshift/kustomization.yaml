# OpenShift assigns a group of the namespace's range, and refuses any other.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target: {kind: Deployment, name: replace-etcd-worker}
    patch: |
      - {op: remove, path: /spec/template/spec/securityContext/fsGroup}
