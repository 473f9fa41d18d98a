# The cluster-wide permissions for `replace-etcd recover`. Add this folder to your `resources`
# (docs/team/permissions.md).
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [rbac.yaml]
