# Alerts for Tollgate. A job is a cluster, or a node alone. Each expression is a measure and, last, its
# threshold; rules.test.yaml has each alert silent, then firing.
groups:
  - name: tollgate
    rules:
      - alert: TollgateNodeDown
        expr: up{job=~".*tollgate.*"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not answer Prometheus."
          description: "Look at its log. If it runs, it may be recovering, or refuse the monitor's password or name."
      - alert: TollgateAllNodesDown
        expr: max by (job) (up{job=~".*tollgate.*"}) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No node of {{ $labels.job }} answers Prometheus."
          description: "Probably nothing is decided. Look at the nodes' logs and at /api/v1/health."
      - alert: TollgateNoLeader
        expr: max by (job) (tollgate_cluster_has_leader) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has no leader, so nothing is decided."
          description: "A majority of the nodes has to run and hear each other. `tollgate cluster status` says who is silent."
      - alert: TollgateNotDeciding
        expr: max by (job) (tollgate_deciding) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} is not making decisions."
          description: "`tollgate status` shows the reason."
      - alert: TollgateLogLinesDropped
        expr: increase(tollgate_stderr_dropped_lines_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is dropping log lines."
          description: "Check the process that reads its stderr, such as journald or the container's log driver."
      - alert: TollgateVoterMissing
        expr: min by (job) (tollgate_cluster_voters - tollgate_cluster_caught_up_voters) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A node of {{ $labels.job }} is silent or behind; the next failure may stop all decisions."
          description: "`tollgate cluster status` names it. Start it, or replace it (docs/operations/cluster.md)."
      - alert: TollgateFrequentElections
        expr: max by (job) (changes(tollgate_cluster_term[15m])) > 5
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} keeps electing leaders."
          description: "`tollgate cluster explain` has the reasons: usually the network, a disk or a clock."
      - alert: TollgateClusterWarning
        expr: tollgate_cluster_warnings > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has a warning about its cluster."
          description: "`tollgate cluster status` shows it: a clock that is ahead, for example."
      - alert: TollgateClockJumped
        expr: abs(tollgate_clock_jump_seconds) + tollgate_clock_behind_data_seconds > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The clock of {{ $labels.instance }} has jumped."
          description: "`tollgate status` shows by how much. Expiry is suspended until you correct the clock, or accept it with POST /api/v1/admin/accept-clock."
      - alert: TollgateWritesRefused
        expr: tollgate_writes_refused == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} refuses writes."
          description: "`tollgate status` says why. Delete rows, shorten a TTL or drop a table; or add disk space or memory."
      - alert: TollgateMemoryShort
        expr: tollgate_memory_used_bytes / tollgate_memory_limit_bytes > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is near the memory at which it refuses writes."
          description: "tollgate_table_bytes says what takes it. Keep rows for less long, or raise limits.memory_bytes."
      - alert: TollgateDiskShort
        expr: tollgate_disk_free_bytes < 5 * 1024 * 1024 * 1024
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has less than 5 GiB of disk left."
          description: "Writes are refused below limits.disk_free_bytes. Enlarge the disk, or lower snapshot.log_bytes."
      - alert: TollgateSlowCalls
        expr: histogram_quantile(0.99, rate(tollgate_call_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "One call in a hundred at {{ $labels.instance }} takes more than 100 ms."
          description: "Compare with the time of the log's syncs on the board; /api/v1/health lists calls that take long."
      - alert: TollgateCallsFail
        expr: |-
          sum by (job, procedure) (rate(tollgate_calls_total{outcome="failed"}[5m]))
            / sum by (job, procedure) (rate(tollgate_calls_total[5m])) > 0.01
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "More than one call in a hundred of {{ $labels.procedure }} fails."
          description: "The callers are told why. Look at what was deployed last, here or at the callers."
      - alert: TollgateConnectionsShort
        expr: tollgate_connections / ignoring (protocol) group_left tollgate_connections_max > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.protocol }} port of {{ $labels.instance }} is nearly full."
          description: "Look for a client that leaks connections, or raise limits.connections."
      - alert: TollgateSnapshotFailed
        expr: increase(tollgate_snapshots_failed_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "A snapshot of {{ $labels.instance }} failed, so its log grows."
          description: "Its log says why. POST /api/v1/admin/snapshot tries again."
      - alert: TollgateSnapshotDamaged
        expr: tollgate_recovery_snapshots_refused > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} found a damaged snapshot when it started."
          description: "Nothing is lost, but have its disk looked at (docs/operations/server.md)."
      - alert: TollgateExportStopped
        expr: min by (job, export) (tollgate_export_running) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The export {{ $labels.export }} does not get its rows out."
          description: "`tollgate export status` has the last error. Rows wait, up to backlog_rows_max."
      - alert: TollgateExportLosesRows
        expr: sum by (job, export) (increase(tollgate_export_lost_rows_total[15m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "Rows were trimmed before the export {{ $labels.export }} could send them."
          description: "Bring its target back, and raise backlog_rows_max (docs/guides/kafka-export.md)."
      - alert: TollgateBackupBehind
        expr: time() - max by (job) (tollgate_backup_last_success_timestamp_seconds) > 300
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The continuous backup of {{ $labels.job }} is more than five minutes behind."
          description: "The leader's log says why. What was decided since would be lost with the nodes' disks (docs/operations/backup.md)."
      - alert: TollgateLoginsRefused
        expr: sum by (job) (rate(tollgate_logins_refused_total[5m])) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} refuses more than one login a second."
          description: "The audit trail says whose, and from where: a caller with an old password, or somebody who guesses."
      - alert: TollgateAuditStalled
        expr: min_over_time(tollgate_audit_events_waiting[5m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Events at {{ $labels.instance }} do not get into the audit trail."
          description: "They wait in memory, up to a bound. Look whether the node has a leader and writes are taken (docs/operations/security.md)."
