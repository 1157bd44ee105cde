# Unit tests of the alert rules, for `promtool test rules`.
rule_files: [../../../packaging/monitoring/alerts.yml]
evaluation_interval: 1m
tests:
  - name: a healthy cluster with a busy journal raises nothing
    interval: 1m
    input_series:
      - {series: 'Master_IsLeader{instance="a"}', values: 1x30}
      - {series: 'Master_IsLeader{instance="b"}', values: 0x30}
      - {series: 'Master_LastAppliedCommitJournalIndex{instance="a"}', values: 100+1000x30}
      - {series: 'Master_LastAppliedCommitJournalIndex{instance="b"}', values: 0+1000x30}
      - {series: 'Cluster_LostWorkers{instance="b"}', values: 1x30}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 30m, exp_samples: []}

  - name: each cluster is judged by itself
    interval: 1m
    input_series:
      - {series: 'Master_IsLeader{cluster="x", instance="a"}', values: 1x30}
      - {series: 'Master_IsLeader{cluster="y", instance="c"}', values: 0x30}
      - {series: 'Cluster_LostWorkers{cluster="x", instance="a"}', values: 1x30}
      - {series: 'Master_LastAppliedCommitJournalIndex{cluster="x", instance="a"}', values: 100+10x30}
      - {series: 'Master_LastAppliedCommitJournalIndex{cluster="x", instance="b"}', values: 100x30}
      - {series: 'Master_LastAppliedCommitJournalIndex{cluster="y", instance="c"}', values: 5x30}
    promql_expr_test:
      - expr: count by (alertname, cluster, instance) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="GooseFSNoLeader", cluster="y"}', value: 1}
          - {labels: '{alertname="GooseFSWorkerLost", cluster="x", instance="a"}', value: 1}
          - {labels: '{alertname="GooseFSMasterLagging", cluster="x", instance="b"}', value: 1}

  - name: stale answers that continue raise an alert, and a short outage does not
    interval: 1m
    input_series:
      - {series: 'Master_FreshnessStaleAnswers{instance="a"}', values: 0+1x30}
      - {series: 'Master_FreshnessStaleAnswers{instance="b"}', values: 0x27 500x2}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="GooseFSServingStaleMetadata", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{instance="a"}', value: 1}

  - name: failures that last raise alerts, and a single failed upload does not
    interval: 1m
    input_series:
      - {series: 'goosefs_worker_persist_failures_total{instance="a"}', values: 0+1x30}
      - {series: 'goosefs_worker_persist_failures_total{instance="b"}', values: 0x14 1x15}
      - {series: 'goosefs_worker_lost_pieces_total{instance="b"}', values: 0x14 1x15}
      - {series: 'goosefs_proxy_request_seconds_count{instance="c", status="200"}', values: 0+9x30}
      - {series: 'goosefs_proxy_request_seconds_count{instance="c", status="503"}', values: 0+1x30}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="GooseFSPersistsFailing", instance="a"}', value: 1}
          - {labels: '{alertname="GooseFSUnpersistedDataCorrupt", instance="b"}', value: 1}
          - {labels: '{alertname="GooseFSGatewayErrors", instance="c"}', value: 1}

  - name: drift, which only a bug can cause, raises an alert
    interval: 1m
    input_series:
      - {series: 'Master_BlockLocationDrift{instance="a"}', values: 0x4 1x5}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples:
          - {labels: '{alertname="GooseFSBlockLocationDrift"}', value: 1}

  - name: a finding of the doctor keeps firing when the leader changes
    interval: 1m
    input_series:
      - {series: 'goosefs_doctor_status{instance="a", category="damage"}', values: 2x10 stale}
      - {series: 'goosefs_doctor_status{instance="b", category="damage"}', values: _x12 2x10}
      - {series: 'goosefs_doctor_status{instance="b", category="settings"}', values: 1x22}
    promql_expr_test:
      - expr: count by (alertname, category) (ALERTS{alertstate="firing"})
        eval_time: 13m
        exp_samples:
          - {labels: '{alertname="GooseFSDoctorFindsProblem", category="damage"}', value: 1}
