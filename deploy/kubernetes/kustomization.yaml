# The worker, and its cluster-wide permissions: the base of your own kustomization (docs/team/helm.md).
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [rbac.yaml, worker.yaml]
configMapGenerator:
  - name: replace-etcd-settings
    namespace: replace-etcd
    envs: [settings.env]
patches:
  # The base assumes no user cluster: namespace/ has the permissions in the namespace of each etcd.
  - target: {namespace: user-cluster-1.*}
    patch: |
      $patch: delete
      apiVersion: rbac.authorization.k8s.io/v1
      kind: Role
      metadata: {name: any}
  # An overlay has to ask for this permission, with the component with/read-namespaces: an upgrade grants nothing new.
  - target: {labelSelector: replace-etcd/optional=read-namespaces}
    patch: |
      $patch: delete
      apiVersion: rbac.authorization.k8s.io/v1
      kind: Role
      metadata: {name: any}
