# The worker, and its cluster-wide permissions: the base of your own kustomization (docs/install.md).
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [rbac.yaml, worker.yaml]
configMapGenerator:
  - name: replace-etcd-settings
    namespace: replace-etcd
    envs: [settings.env]
patches:
  # The permissions in each user cluster are applied separately, as the first lines of rbac.yaml say.
  - target: {namespace: user-cluster-1.*}
    patch: |
      $patch: delete
      apiVersion: rbac.authorization.k8s.io/v1
      kind: Role
      metadata: {name: any}
