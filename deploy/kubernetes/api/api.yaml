# The HTTP API (docs/team/api.md). It is a client of Temporal, and has no permissions in the cluster.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: replace-etcd-api
  namespace: replace-etcd
spec:
  replicas: 2
  selector:
    matchLabels: {app: replace-etcd-api}
  template:
    metadata:
      labels: {app: replace-etcd-api}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false # their variables would have the same prefix as the settings
      terminationGracePeriodSeconds: 45 # requests that have begun take up to 30 s
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: replace-etcd-api}
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: api
          image: replace-etcd:0.11.0
          command: [python, -m, replace_etcd.cli, api]
          envFrom:
            - configMapRef: {name: replace-etcd-settings}
            - secretRef: {name: replace-etcd-api, optional: true}
          env:
            - {name: REPLACE_ETCD_API_LISTEN, value: "[::]:8080"}
            - {name: REPLACE_ETCD_API_BEHIND_PROXY, value: "true"}
          ports:
            - {name: http, containerPort: 8080}
          startupProbe: # a start takes 2.4 s of CPU, or 48 s on a busy node that grants only the CPU request
            httpGet: {path: /healthz, port: http}
            periodSeconds: 2
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
          # Not /readyz: if Temporal or the audit fails, clients should get the API's own error.
          readinessProbe:
            httpGet: {path: /healthz, port: http}
            timeoutSeconds: 5
          lifecycle:
            preStop:
              exec: {command: [sleep, "5"]} # until the Service stops routing requests to this Pod
          resources:
            requests: {cpu: 50m, memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: tokens, mountPath: /etc/replace-etcd}
            - {name: files, mountPath: /files}
      volumes:
        - name: tokens
          secret: {secretName: replace-etcd-tokens}
        - name: files # keys and certificates that the settings refer to
          secret: {secretName: replace-etcd-files, optional: true}
---
apiVersion: v1
kind: Service
metadata:
  name: replace-etcd-api
  namespace: replace-etcd
spec:
  selector: {app: replace-etcd-api}
  ports:
    - {name: http, port: 80, targetPort: http}
---
# The API serves plain HTTP, so only namespaces with this label may reach it, such as the Ingress controller's.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: replace-etcd-api
  namespace: replace-etcd
spec:
  podSelector:
    matchLabels: {app: replace-etcd-api}
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - namespaceSelector:
            matchLabels: {replace-etcd/access: allowed}
      ports:
        - {port: http}
  egress:
    - ports:
        - {port: 53, protocol: UDP}
        - {port: 53}
        - {port: 5353, protocol: UDP} # the DNS pods of OpenShift
        - {port: 5353}
        - {port: 8053, protocol: UDP} # the DNS pods of Gardener
        - {port: 8053}
        - {port: 443} # Temporal behind a proxy
        - {port: 7233} # Temporal
        - {port: 5432} # audit
