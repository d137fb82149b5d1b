# Tests for `promtool test rules`. In each case, a node is healthy for ten minutes and then triggers an alert.
rule_files: [rules.yaml]
tests:
  - interval: 1m
    input_series:
      - series: 'up{job="tollgate",instance="n1"}'
        values: 1x9 0x20
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 29m
        expr: 'count(ALERTS{alertname="TollgateNodeDown",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'up{job="tollgate",instance="n1"}'
        values: 1x9 0x20
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 29m
        expr: 'count(ALERTS{alertname="TollgateAllNodesDown",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'tollgate_cluster_has_leader{job="tollgate",instance="n1"}'
        values: 1x9 0x20
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 29m
        expr: 'count(ALERTS{alertname="TollgateNoLeader",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'tollgate_deciding{job="tollgate",instance="n1"}'
        values: 1x9 0x20
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 29m
        expr: 'count(ALERTS{alertname="TollgateNotDeciding",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'tollgate_stderr_dropped_lines_total{job="tollgate",instance="n1"}'
        values: 0x9 1+1x20
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 29m
        expr: 'count(ALERTS{alertname="TollgateLogLinesDropped",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'tollgate_cluster_voters{job="tollgate",instance="n1"}'
        values: 3x30
      - series: 'tollgate_cluster_caught_up_voters{job="tollgate",instance="n1"}'
        values: 3x9 2x20
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 29m
        expr: 'count(ALERTS{alertname="TollgateVoterMissing",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'tollgate_cluster_term{job="tollgate",instance="n1"}'
        values: 1x9 2+1x20
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 29m
        expr: 'count(ALERTS{alertname="TollgateFrequentElections",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'tollgate_cluster_warnings{job="tollgate",instance="n1"}'
        values: 0x9 1x20
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 29m
        expr: 'count(ALERTS{alertname="TollgateClusterWarning",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'tollgate_clock_jump_seconds{job="tollgate",instance="n1"}'
        values: 0x9 -3600x20
      - series: 'tollgate_clock_behind_data_seconds{job="tollgate",instance="n1"}'
        values: 0x30
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 29m
        expr: 'count(ALERTS{alertname="TollgateClockJumped",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'tollgate_writes_refused{job="tollgate",instance="n1"}'
        values: 0x9 1x20
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 29m
        expr: 'count(ALERTS{alertname="TollgateWritesRefused",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'tollgate_overload_rejections_total{job="tollgate",instance="n1"}'
        values: 0x9 100+100x20
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 29m
        expr: 'count(ALERTS{alertname="TollgateOverloaded",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'tollgate_overloaded{job="tollgate",instance="n1"}'
        values: 0x9 1x20
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 29m
        expr: 'count(ALERTS{alertname="TollgateAtCapacity",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'tollgate_memory_used_bytes{job="tollgate",instance="n1"}'
        values: 80x9 95x20
      - series: 'tollgate_memory_limit_bytes{job="tollgate",instance="n1"}'
        values: 100x30
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 29m
        expr: 'count(ALERTS{alertname="TollgateMemoryShort",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'tollgate_bulk_write_headroom_bytes{job="tollgate",instance="n1"}'
        values: 20x9 0x20
      - series: 'tollgate_memory_limit_bytes{job="tollgate",instance="n1"}'
        values: 100x30
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 29m
        expr: 'count(ALERTS{alertname="TollgateBulkMemoryShort",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'tollgate_disk_free_bytes{job="tollgate",instance="n1"}'
        values: 6000000000x9 5000000000x20
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 29m
        expr: 'count(ALERTS{alertname="TollgateDiskShort",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'tollgate_call_duration_seconds_bucket{job="tollgate",instance="n1",le="0.1"}'
        values: 0+100x9 950+50x20
      - series: 'tollgate_call_duration_seconds_bucket{job="tollgate",instance="n1",le="1"}'
        values: 0+100x30
      - series: 'tollgate_call_duration_seconds_bucket{job="tollgate",instance="n1",le="+Inf"}'
        values: 0+100x30
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 29m
        expr: 'count(ALERTS{alertname="TollgateSlowCalls",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'tollgate_calls_total{job="tollgate",instance="n1",procedure="P",outcome="failed"}'
        values: 0x9 5+5x20
      - series: 'tollgate_calls_total{job="tollgate",instance="n1",procedure="P",outcome="committed"}'
        values: 0+100x30
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 29m
        expr: 'count(ALERTS{alertname="TollgateCallsFail",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'tollgate_connections{job="tollgate",instance="n1",protocol="volt"}'
        values: 10x9 95x20
      - series: 'tollgate_connections_max{job="tollgate",instance="n1"}'
        values: 100x30
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 29m
        expr: 'count(ALERTS{alertname="TollgateConnectionsShort",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'tollgate_recovery_snapshots_refused{job="tollgate",instance="n1"}'
        values: 0x9 1x20
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 29m
        expr: 'count(ALERTS{alertname="TollgateSnapshotDamaged",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'tollgate_import_lag_seconds{job="tollgate",instance="n1",import="payments"}'
        values: 0x9 60+60x20
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 29m
        expr: 'count(ALERTS{alertname="TollgateImportLagging",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'tollgate_import_dead_letters_total{job="tollgate",instance="n1",import="payments"}'
        values: 0x9 1+1x20
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 29m
        expr: 'count(ALERTS{alertname="TollgateImportDeadLetters",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'tollgate_drift_variables{job="tollgate",instance="n1",policy="shop.checkout",status="drifted"}'
        values: 0x9 2x15 stale
      - series: 'tollgate_drift_variables{job="tollgate",instance="n2",policy="shop.checkout",status="drifted"}'
        values: _x29 2x20
      - series: 'tollgate_drift_variables{job="tollgate",instance="n1",policy="shop.checkout",status="stable"}'
        values: 5x25
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 42m
        expr: 'count(ALERTS{alertname="TollgateDrift",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'tollgate_webhook_messages{job="tollgate",instance="n1",webhook="app",state="retrying"}'
        values: 0x9 1+1x20
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 29m
        expr: 'count(ALERTS{alertname="TollgateWebhookFailing",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'tollgate_webhook_dropped_total{job="tollgate",instance="n1",webhook="app"}'
        values: 0x9 1+1x20
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 29m
        expr: 'count(ALERTS{alertname="TollgateWebhookDropsMessages",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'tollgate_export_lost_rows_total{job="tollgate",instance="n1",export="alerts"}'
        values: 0x9 1+1x20
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 29m
        expr: 'count(ALERTS{alertname="TollgateExportLosesRows",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'tollgate_backup_last_success_timestamp_seconds{job="tollgate",instance="n1"}'
        values: 0+60x9 540x20
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 29m
        expr: 'count(ALERTS{alertname="TollgateBackupBehind",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'tollgate_background_failing{job="tollgate",instance="n1",kind="task",name="SWEEP"}'
        values: 0x9 1x20
      - series: 'tollgate_background_failing{job="tollgate",instance="n1",kind="import",name="payments"}'
        values: 0x9 1x20
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 29m
        expr: 'count(ALERTS{alertname="TollgateBackgroundWorkFailing",alertstate="firing",severity="warning"})'
        exp_samples: [{ labels: "{}", value: 1 }]
      - eval_time: 29m
        expr: 'count(ALERTS{kind="import",alertstate="firing",severity="critical"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'tollgate_awaits_promotion{job="tollgate",instance="n1"}'
        values: 0x9 1x20
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 29m
        expr: 'count(ALERTS{alertname="TollgateAwaitsPromotion",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'tollgate_logins_refused_total{job="tollgate",instance="n1"}'
        values: 0x9 120+120x20
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 29m
        expr: 'count(ALERTS{alertname="TollgateLoginsRefused",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'tollgate_audit_events_waiting{job="tollgate",instance="n1"}'
        values: 0x9 7x20
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 29m
        expr: 'count(ALERTS{alertname="TollgateAuditStalled",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'tollgate_time_until_full_seconds{job="tollgate",instance="n1",resource="disk"}'
        values: 900000x9 200000x70
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 79m
        expr: 'count(ALERTS{alertname="TollgateFillingUp",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'tollgate_disk_tier_read_errors_total{job="tollgate",instance="n1"}'
        values: 0x9 1+1x20
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 29m
        expr: 'count(ALERTS{alertname="TollgateDiskReadErrors",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
  - interval: 1m
    input_series:
      - series: 'tollgate_corrupt_partitions{job="tollgate",instance="n1"}'
        values: 0x9 1x20
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS', exp_samples: [] }
      - eval_time: 29m
        expr: 'count(ALERTS{alertname="TollgateCorruptData",alertstate="firing"})'
        exp_samples: [{ labels: "{}", value: 1 }]
