# The worker (docs/team/install.md); rbac.yaml has its ServiceAccount and permissions.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: replace-etcd-worker
  namespace: replace-etcd
spec:
  replicas: 2
  selector:
    matchLabels: {app: replace-etcd-worker}
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0} # a worker that cannot start never replaces a working one
  template:
    metadata:
      labels: {app: replace-etcd-worker}
    spec:
      serviceAccountName: replace-etcd
      enableServiceLinks: false # their variables would have the same prefix as the settings
      # Steps get 20 s to finish. Unfinished steps move to another worker 10 s after their last heartbeat.
      terminationGracePeriodSeconds: 45
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: replace-etcd-worker}
      securityContext:
        runAsNonRoot: true
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: worker
          image: replace-etcd:0.11.0
          envFrom:
            - configMapRef: {name: replace-etcd-settings}
            - secretRef: {name: replace-etcd-worker, optional: true}
          env:
            - {name: REPLACE_ETCD_PROBE_ADDRESS, value: "[::]:8080"}
            - {name: REPLACE_ETCD_METRICS_ADDRESS, value: "[::]:9090"}
            - {name: REPLACE_ETCD_REQUIRE_CHOICES, value: "true"} # of the audit and the snapshots
          ports:
            - {name: probes, containerPort: 8080}
            - {name: metrics, containerPort: 9090}
          startupProbe:
            httpGet: {path: /healthz, port: probes}
            periodSeconds: 2
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /healthz, port: probes}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: probes}
            timeoutSeconds: 10 # the probe queries Temporal and the API server, each for 5 s at most
          resources:
            requests: {cpu: 100m, memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            - {name: snapshots, mountPath: /snapshots}
            - {name: files, mountPath: /files}
      volumes:
        - name: tmp
          emptyDir: {}
        - name: files # keys and certificates that the settings refer to
          secret: {secretName: replace-etcd-files, optional: true}
        # Used only with REPLACE_ETCD_SNAPSHOT_DIR=/snapshots. Then put a PersistentVolumeClaim here: this volume is lost
        # with the Pod.
        - name: snapshots
          emptyDir: {}
---
# NetworkPolicies are additive: add your own for a proxy, a cloud's metadata server, or another port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: replace-etcd-worker
  namespace: replace-etcd
spec:
  podSelector:
    matchLabels: {app: replace-etcd-worker}
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - namespaceSelector:
            matchLabels: {replace-etcd/access: allowed} # Prometheus' namespace
      ports:
        - {port: probes}
        - {port: metrics}
  egress:
    - ports:
        - {port: 53, protocol: UDP}
        - {port: 53}
        - {port: 5353, protocol: UDP} # the DNS pods of OpenShift
        - {port: 5353}
        - {port: 8053, protocol: UDP} # the DNS pods of Gardener
        - {port: 8053}
        - {port: 443} # API server, notifications, buckets
        - {port: 4318} # traces
        - {port: 6443} # API server
        - {port: 7233} # Temporal
        - {port: 5432} # audit
