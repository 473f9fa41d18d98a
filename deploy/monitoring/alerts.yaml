# Alert rules for Prometheus. Each names a command that shows details or resolves the alert (docs/team/monitoring.md).
# Every worker of an admin cluster reports the same values, so the rules take `max` instead of `sum`.
groups:
  - name: replace-etcd
    rules:
      - alert: EtcdWithoutQuorum
        expr: max by (task_queue) (replace_etcd_etcd_clusters{state="no_quorum"}) > 0
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} etcd clusters have lost their quorum"
          description: No member can be replaced without a quorum. Bring a failed member back, or else restore a snapshot (docs/symptoms/quorum-is-lost.md).
          command: replace-etcd survey --failed

      - alert: EtcdWithoutFaultTolerance
        expr: max by (task_queue) (replace_etcd_etcd_clusters{state="no_fault_tolerance"}) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} etcd clusters do not survive another failure"
          description: The survey names them, and whether a replacement is possible. `replace-etcd start` replaces the member.
          command: replace-etcd survey --failed

      - alert: EtcdReplacementNeedsDecision
        expr: max by (task_queue, waiting_for) (replace_etcd_waiting_seconds{waiting_for!="approval"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: A replacement has been held for {{ $value | humanizeDuration }}
          description: It cannot continue by itself. `replace-etcd status` says why, and prints the commands that answer it.
          command: replace-etcd list --running

      - alert: EtcdReplacementWaitsForApproval
        expr: max by (task_queue) (replace_etcd_waiting_seconds{waiting_for="approval"}) > 900
        labels:
          severity: warning
        annotations:
          summary: A replacement has waited for approval for {{ $value | humanizeDuration }}
          description: Read its plan with `replace-etcd status`, then `replace-etcd approve` or `replace-etcd decline`.
          command: replace-etcd list --running

      - alert: EtcdWithoutPodDisruptionBudget
        expr: max by (task_queue) (replace_etcd_without_budget_seconds{replacements="running"}) > 60
        labels:
          severity: critical
        annotations:
          summary: The etcd of a user cluster has had no PodDisruptionBudget for {{ $value | humanizeDuration }}
          description: Drain no node with a healthy member. `replace-etcd status` shows the step that is stuck.
          command: replace-etcd list --running

      - alert: EtcdReplacementUnfinished
        expr: max by (task_queue) (replace_etcd_replacements_unfinished) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} user clusters have an unfinished replacement"
          description: The next `replace-etcd start` continues it. If it was interrupted, the command with `--outcome interrupted` lists it.
          command: replace-etcd list --outcome left_incomplete

      - alert: EtcdReplacementStepFails
        expr: sum by (task_queue, activity_type) (increase(temporal_activity_execution_failed_total[10m])) > 5
        labels:
          severity: warning
        annotations:
          summary: The step {{ $labels.activity_type }} fails repeatedly
          description: "`replace-etcd status` shows its last error."
          command: replace-etcd list --running

      - alert: EtcdReplacementAuditUnwritable
        expr: max by (task_queue) (replace_etcd_audit_unwritable) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A worker cannot write to the audit database
          description: Runs continue, and Temporal keeps their events for 30 days. `replace-etcd doctor` shows the database's error.
          command: replace-etcd doctor

      - alert: EtcdReplacementWorkerMissing
        expr: |
          absent(replace_etcd_read_timestamp_seconds)
          or time() - max by (task_queue, source) (replace_etcd_read_timestamp_seconds) > 600
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: No worker has reported for ten minutes
          description: Without a worker, running replacements make no progress, and the other alerts have no data.
          command: replace-etcd doctor
