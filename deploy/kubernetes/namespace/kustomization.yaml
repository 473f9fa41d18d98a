# The worker's permissions in the namespace of one etcd, of any product. Your overlay sets `namespace`
# (docs/team/helm.md).
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [required.yaml, optional.yaml]
