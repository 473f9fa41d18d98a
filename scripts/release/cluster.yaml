# What replace-member.sh installs beside the chart: Temporal's development server, and an etcd of three members.
apiVersion: v1
kind: Service
metadata: {name: temporal}
spec:
  selector: {app: temporal}
  ports: [{port: 7233}]
---
apiVersion: v1
kind: Pod
metadata:
  name: temporal
  labels: {app: temporal}
spec:
  enableServiceLinks: false
  containers:
    - name: temporal
      image: docker.io/temporalio/temporal:1.7.0
      args:
        - server
        - start-dev
        - --headless
        - --ip=0.0.0.0
        - --dynamic-config-value=frontend.enableServerVersionCheck=false
      readinessProbe:
        tcpSocket: {port: 7233}
        periodSeconds: 2
---
apiVersion: v1
kind: Service
metadata: {name: etcd}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: etcd}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: etcd}
spec:
  serviceName: etcd
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: etcd}
  template:
    metadata:
      labels: {app: etcd}
    spec:
      enableServiceLinks: false
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: etcd}
      containers:
        - name: etcd
          image: quay.io/coreos/etcd:v3.6.4
          command:
            - etcd
            - --name=$(POD)
            - --data-dir=/data/etcd
            - --listen-client-urls=http://0.0.0.0:2379
            - --advertise-client-urls=http://$(POD).etcd:2379
            - --listen-peer-urls=http://0.0.0.0:2380
            - --initial-advertise-peer-urls=http://$(POD).etcd:2380
            - --initial-cluster=etcd-0=http://etcd-0.etcd:2380,etcd-1=http://etcd-1.etcd:2380,etcd-2=http://etcd-2.etcd:2380
            - --initial-cluster-state=new
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
          readinessProbe:
            httpGet: {path: /health, port: 2379}
            periodSeconds: 2
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
