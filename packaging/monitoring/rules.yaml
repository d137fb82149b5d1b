# Prometheus alerting rules for Tollgate. Each job is one cluster or standalone node.
#
# The tests require every expression to end with its threshold, and every alert to have a case in
# rules.test.yaml.
groups:
  - name: tollgate
    rules:
      - alert: TollgateNodeDown
        expr: up{job=~".*tollgate.*"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}."
          description: >-
            Check the node's log. If the node is running, it may be recovering, or rejecting the scrape's
            credentials or host name.
          runbook: "docs/operations/runbooks.md#tollgatenodedown"
      - alert: TollgateAllNodesDown
        expr: max by (job) (up{job=~".*tollgate.*"}) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Prometheus cannot scrape any node of {{ $labels.job }}."
          description: "The service is probably unavailable. Check the nodes' logs and /api/v1/health."
          runbook: "docs/operations/runbooks.md#tollgateallnodesdown"
      - alert: TollgateNoLeader
        expr: max by (job) (tollgate_cluster_has_leader) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has no leader and cannot make decisions."
          description: >-
            A quorum of nodes must be running and connected. Run `tollgate cluster status` to find unreachable
            nodes.
          runbook: "docs/operations/runbooks.md#tollgatenoleader"
      - alert: TollgateNotDeciding
        expr: max by (job) (tollgate_deciding) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} is not making decisions."
          description: "Run `tollgate status` to see the reason."
          runbook: "docs/operations/runbooks.md#tollgatenotdeciding"
      - alert: TollgateLogLinesDropped
        expr: increase(tollgate_stderr_dropped_lines_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is dropping log lines."
          description: >-
            Check the process that reads its stderr, such as journald or the container's log driver.
          runbook: "docs/operations/runbooks.md#tollgateloglinesdropped"
      - alert: TollgateVoterMissing
        expr: min by (job) (tollgate_cluster_voters - tollgate_cluster_caught_up_voters) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A voter in {{ $labels.job }} is unreachable or lagging."
          description: >-
            Another failure could cause an outage. Run `tollgate cluster status` to identify the node, then
            restart or replace it.
          runbook: "docs/operations/runbooks.md#tollgatevotermissing"
      - alert: TollgateFrequentElections
        expr: max by (job) (changes(tollgate_cluster_term[15m])) > 5
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} had more than five leader elections in 15 minutes."
          description: >-
            Run `tollgate cluster elections` to see the causes. Network, disk and clock problems are the most
            common.
          runbook: "docs/operations/runbooks.md#tollgatefrequentelections"
      - alert: TollgateClusterWarning
        expr: tollgate_cluster_warnings > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} reports a cluster warning."
          description: "Run `tollgate cluster status` to see the warning, such as clock skew between nodes."
          runbook: "docs/operations/runbooks.md#tollgateclusterwarning"
      - alert: TollgateClockJumped
        expr: abs(tollgate_clock_jump_seconds) + tollgate_clock_behind_data_seconds > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The clock on {{ $labels.instance }} has jumped."
          description: >-
            Run `tollgate status` to see the offset. Expiry is suspended until you correct the clock or accept
            it with POST /api/v1/admin/accept-clock.
          runbook: "docs/operations/runbooks.md#tollgateclockjumped"
      - alert: TollgateWritesRefused
        expr: tollgate_writes_refused == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is rejecting writes."
          description: >-
            Run `tollgate status` to see the reason. Add memory or disk space, or free some by deleting rows,
            shortening a TTL or dropping a table.
          runbook: "docs/operations/runbooks.md#tollgatewritesrefused"
      - alert: TollgateOverloaded
        expr: rate(tollgate_overload_rejections_total[2m]) > 0
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is rejecting calls because it is overloaded."
          description: >-
            Calls arrive faster than they run. Roll back a slow rule, reduce the load or add CPUs.
          runbook: "docs/operations/runbooks.md#tollgateoverloaded"
      - alert: TollgateAtCapacity
        expr: tollgate_overloaded == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has had no spare capacity for 15 minutes."
          description: >-
            Clients and imports are being slowed down. Unless a bulk load is running, look for a slow rule or add CPUs.
          runbook: "docs/operations/runbooks.md#tollgateatcapacity"
      - alert: TollgateMemoryShort
        expr: tollgate_memory_used_bytes / tollgate_memory_limit_bytes > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is using more than 90% of its memory limit."
          description: >-
            Writes are rejected at the limit. Find the largest tables with tollgate_table_bytes, then shorten
            their retention or raise limits.memory_bytes.
          runbook: "docs/operations/runbooks.md#tollgatememoryshort"
      - alert: TollgateBulkMemoryShort
        expr: tollgate_bulk_write_headroom_bytes / tollgate_memory_limit_bytes < 0.05
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has little or no memory left for bulk writes."
          description: >-
            Decisions continue, but large uploads and loads are rejected. Delete rows, list entries or unused
            lists, or add memory.
          runbook: "docs/operations/runbooks.md#tollgatebulkmemoryshort"
      - alert: TollgateDiskShort
        expr: tollgate_disk_free_bytes < 5 * 1024 * 1024 * 1024
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has less than 5 GiB of free disk space."
          description: >-
            Writes are rejected when free space falls below limits.disk_free_bytes. Enlarge the disk or lower
            snapshot.log_bytes.
          runbook: "docs/operations/runbooks.md#tollgatediskshort"
      - alert: TollgateFillingUp
        expr: tollgate_time_until_full_seconds < 3 * 86400
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.resource }} of {{ $labels.instance }} will be full within three days."
          description: "Writes are rejected when it is full. Add capacity or shorten retention."
          runbook: "docs/operations/runbooks.md#tollgatefillingup"
      - alert: TollgateDiskReadErrors
        expr: increase(tollgate_disk_tier_read_errors_total[15m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot read some of its data files."
          description: "Calls and queries that need those rows fail. Check the server log and the disk."
          runbook: "docs/operations/runbooks.md#tollgatediskreaderrors"
      - alert: TollgateCorruptData
        expr: tollgate_corrupt_partitions > 0 or increase(tollgate_partition_repairs_total[15m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has found corrupt data."
          description: "Check the disk. A cluster member repairs itself; a standalone node needs a backup."
          runbook: "docs/operations/runbooks.md#tollgatecorruptdata"
      - alert: TollgateSlowCalls
        expr: histogram_quantile(0.99, rate(tollgate_call_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The p99 call latency on {{ $labels.instance }} is above 100 ms."
          description: "Check WAL sync latency on the dashboard, and /api/v1/health for long-running calls."
          runbook: "docs/operations/runbooks.md#tollgateslowcalls"
      - alert: TollgateCallsFail
        expr: |-
          sum by (job, procedure) (rate(tollgate_calls_total{outcome="failed"}[5m]))
            / sum by (job, procedure) (rate(tollgate_calls_total[5m])) > 0.01
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "More than 1% of calls to {{ $labels.procedure }} are failing."
          description: >-
            Check the errors returned to clients, and recent deployments of both Tollgate and its clients.
          runbook: "docs/operations/runbooks.md#tollgatecallsfail"
      - alert: TollgateConnectionsShort
        expr: tollgate_connections / ignoring (protocol) group_left tollgate_connections_max > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.protocol }} port of {{ $labels.instance }} is near its connection limit."
          description: "Check for a client that leaks connections, or raise limits.connections."
          runbook: "docs/operations/runbooks.md#tollgateconnectionsshort"
      - alert: TollgateSnapshotDamaged
        expr: tollgate_recovery_snapshots_refused > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} found a corrupt snapshot at startup."
          description: "No data was lost, but the disk may be failing. Check its health."
          runbook: "docs/operations/runbooks.md#tollgatesnapshotdamaged"
      - alert: TollgateImportLagging
        expr: max by (job, import) (tollgate_import_lag_seconds) > 60
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Import {{ $labels.import }} is behind its topic."
          description: >-
            Run `tollgate import status` to see whether it is paused or catching up.
          runbook: "docs/operations/runbooks.md#tollgateimportlagging"
      - alert: TollgateImportDeadLetters
        expr: sum by (job, import) (increase(tollgate_import_dead_letters_total[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "Records of import {{ $labels.import }} are failing."
          description: >-
            Read the import's dead letters to see the reasons.
          runbook: "docs/operations/runbooks.md#tollgateimportdeadletters"
      - alert: TollgateExportLosesRows
        expr: sum by (job, export) (increase(tollgate_export_lost_rows_total[15m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "Export {{ $labels.export }} is losing rows."
          description: >-
            Rows were trimmed before they could be delivered. Restore access to the export target and raise
            backlog_rows_max.
          runbook: "docs/operations/runbooks.md#tollgateexportlosesrows"
      - alert: TollgateDrift
        # The range bridges a failover, after which the new leader must repeat the check.
        expr: max by (job, policy) (max_over_time(tollgate_drift_variables{status="drifted"}[10m])) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "Fields, features or scores of {{ $labels.policy }} have drifted."
          description: >-
            The last 24 hours differ from earlier weeks. Open Drift in the console to compare them.
          runbook: "docs/operations/runbooks.md#tollgatedrift"
      - alert: TollgateWebhookFailing
        expr: sum by (job, webhook) (tollgate_webhook_messages{state!="pending"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Webhook {{ $labels.webhook }} cannot deliver messages."
          description: >-
            Run `tollgate webhook list` to see the last error. Messages are retried for three days.
          runbook: "docs/operations/runbooks.md#tollgatewebhookfailing"
      - alert: TollgateWebhookDropsMessages
        expr: sum by (job, webhook) (increase(tollgate_webhook_dropped_total[15m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "Webhook {{ $labels.webhook }} is losing messages."
          description: >-
            Messages were dropped before they could be delivered. Repair or remove the webhook.
          runbook: "docs/operations/runbooks.md#tollgatewebhookdropsmessages"
      - alert: TollgateBackupBehind
        expr: time() - max by (job) (tollgate_backup_last_success_timestamp_seconds) > 300
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The continuous backup of {{ $labels.job }} is more than five minutes behind."
          description: >-
            Transactions since the last backup exist only on the nodes' disks. Check the leader's log for the
            cause.
          runbook: "docs/operations/runbooks.md#tollgatebackupbehind"
      - alert: TollgateBackgroundWorkFailing
        expr: tollgate_background_failing == 1
        for: 2m
        # The events of a failing import get no decisions.
        labels: { severity: '{{ if eq $labels.kind "import" }}critical{{ else }}warning{{ end }}' }
        annotations:
          summary: "The {{ $labels.kind }} {{ $labels.name }} is failing on {{ $labels.instance }}."
          description: "Run `tollgate status` as an administrator, or read the node's log, to see the error."
          runbook: "docs/operations/runbooks.md#tollgatebackgroundworkfailing"
      - alert: TollgateAwaitsPromotion
        expr: max by (job) (tollgate_awaits_promotion) == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} is a restored copy, and sends no backups, exports or webhooks."
          description: "If it replaces the original database, run `tollgate promote`."
          runbook: "docs/operations/runbooks.md#tollgateawaitspromotion"
      - alert: TollgateLoginsRefused
        expr: sum by (job) (rate(tollgate_logins_refused_total[5m])) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} is rejecting more than one login per second."
          description: >-
            Check the audit log for user names and source addresses. Likely causes are an outdated client
            password or a brute-force attack.
          runbook: "docs/operations/runbooks.md#tollgateloginsrefused"
      - alert: TollgateAuditStalled
        expr: min_over_time(tollgate_audit_events_waiting[5m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot write events to the audit log."
          description: >-
            A limited number of events is buffered in memory. Check that the node has a leader and accepts
            writes.
          runbook: "docs/operations/runbooks.md#tollgateauditstalled"
