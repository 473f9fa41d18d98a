# The permissions for `replace-etcd recover` in the namespace of one etcd. Your overlay sets `namespace`.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [rbac.yaml]
