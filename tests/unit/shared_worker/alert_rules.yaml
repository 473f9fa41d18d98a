# For `promtool test rules`: what the rules of deploy/monitoring/alerts.yaml say of series like these.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - name: two workers that say the same are one alert
    interval: 1m
    input_series:
      - series: replace_etcd_etcd_clusters{task_queue="a", state="no_fault_tolerance", instance="worker-0"}
        values: 1x20
      - series: replace_etcd_etcd_clusters{task_queue="a", state="no_fault_tolerance", instance="worker-1"}
        values: 1x20
      - series: replace_etcd_waiting_seconds{task_queue="a", waiting_for="resolve", instance="worker-0"}
        values: 0 60 120 180 0x20
    alert_rule_test:
      - alertname: EtcdWithoutFaultTolerance
        eval_time: 9m
      - alertname: EtcdWithoutFaultTolerance
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, task_queue: a}
            exp_annotations:
              summary: 1 etcd clusters do not survive another failure
              description: The survey names them, and whether a replacement is possible. `replace-etcd start` replaces the member.
              command: replace-etcd survey --failed
      - alertname: EtcdReplacementNeedsDecision
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, task_queue: a, waiting_for: resolve}
            exp_annotations:
              summary: A replacement has been held for 3m 0s
              description: It cannot continue by itself. `replace-etcd status` says why, and prints the commands that answer it.
              command: replace-etcd list --running
      - alertname: EtcdReplacementNeedsDecision
        eval_time: 5m

  - name: no worker at all, and one that reads nothing any more
    interval: 1m
    input_series:
      - series: replace_etcd_read_timestamp_seconds{task_queue="a", source="replacements"}
        values: 0x17 _x10
    promql_expr_test:
      - expr: count(ALERTS{alertname="EtcdReplacementWorkerMissing", alertstate="firing"}) or vector(0)
        eval_time: 10m
        exp_samples: [{labels: "{}", value: 0}]
      - expr: count(ALERTS{alertname="EtcdReplacementWorkerMissing", alertstate="firing"}) or vector(0)
        eval_time: 16m
        exp_samples: [{labels: "{}", value: 1}]
      - expr: count(ALERTS{alertname="EtcdReplacementWorkerMissing", alertstate="firing"}) or vector(0)
        eval_time: 30m
        exp_samples: [{labels: "{}", value: 1}]

  - name: each of the others fires
    interval: 1m
    input_series:
      - series: replace_etcd_read_timestamp_seconds{task_queue="a", source="replacements"}
        values: 0+60x20
      - series: replace_etcd_etcd_clusters{task_queue="a", state="no_quorum"}
        values: 1x20
      - series: replace_etcd_waiting_seconds{task_queue="a", waiting_for="approval"}
        values: 0+60x20
      - series: replace_etcd_without_budget_seconds{task_queue="a", replacements="running"}
        values: 0+60x20
      - series: replace_etcd_replacements_unfinished{task_queue="a"}
        values: 1x20
      - series: replace_etcd_audit_unwritable{task_queue="a"}
        values: 1x20
      - series: temporal_activity_execution_failed_total{task_queue="a", activity_type="drain_node"}
        values: 0+1x20
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 1m
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="EtcdReplacementAuditUnwritable"}', value: 1}
          - {labels: '{alertname="EtcdReplacementStepFails"}', value: 1}
          - {labels: '{alertname="EtcdReplacementUnfinished"}', value: 1}
          - {labels: '{alertname="EtcdWithoutPodDisruptionBudget"}', value: 1}
          - {labels: '{alertname="EtcdWithoutQuorum"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing", alertname="EtcdReplacementWaitsForApproval"})
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="EtcdReplacementWaitsForApproval"}', value: 1}
