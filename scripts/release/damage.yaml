# Overwrites the beginning of the write-ahead log of etcd-1, whose own image has no shell.
apiVersion: v1
kind: Pod
metadata: {name: damage}
spec:
  restartPolicy: Never
  containers:
    - name: damage
      image: docker.io/library/busybox:1.37.0
      command:
        - sh
        - -ec
        - for log in /data/etcd/member/wal/*.wal; do yes | dd of="$log" bs=1 seek=16 count=256 conv=notrunc; done
      volumeMounts: [{name: data, mountPath: /data}]
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-etcd-1}
