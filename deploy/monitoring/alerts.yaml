# Alert rules for Prometheus. Each alert has its remedy in docs/reference/troubleshooting.md.
# Times and thresholds are starting points. A cluster is the targets of one job and namespace.
groups:
  # Clients are failing, or soon will.
  - name: chronik-urgent
    rules:
      - alert: ChronikPartitionsOffline
        expr: max by (job, namespace) (chronik_partitions_offline) > 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $value | humanize }} partitions of {{ $labels.job }} have no leader."
      - alert: ChronikPartitionsUnderMinInSync
        expr: max by (job, namespace) (chronik_partitions_under_min_insync) > 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $value | humanize }} partitions of {{ $labels.job }} reject acks=all."
      - alert: ChronikNoController
        expr: sum by (job, namespace) (chronik_controller_is_self) != 1
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has {{ $value | humanize }} controllers instead of one."
      - alert: ChronikLeaseLost
        expr: chronik_lease_held == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has lost contact with the controller; chronik cluster status has the cause."
      - alert: ChronikNodeDown
        expr: >-
          up{job=~".*chronik.*"} == 0
          or (up == 0 and on (job, instance) last_over_time(chronik_info[1d]))
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}."
      - alert: ChronikNodeNotServing
        expr: chronik_serving == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} does not finish its start."
      - alert: ChronikDiskFull
        expr: chronik_store_disk_full == 1
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full."
      - alert: ChronikDiskHung
        expr: chronik_disk_stall_seconds > 30
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} has not finished an operation for {{ $value | humanize }} s."
      - alert: ChronikWritesFailing
        expr: chronik_writes_failing > 0 or chronik_writes_stalled_partitions > 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "Writes to {{ $labels.instance }} fail or hang."
      - alert: ChronikRequestsFailing
        # These errors point to the cluster. Most others are part of the protocol, or a client's fault.
        # A producer also gets NOT_ENOUGH_REPLICAS at a memory budget, and REQUEST_TIMED_OUT over its quota.
        expr: >-
          sum by (job, namespace, api, error) (
          rate(chronik_request_errors_total{error=~"UNKNOWN_SERVER_ERROR|KAFKA_STORAGE_ERROR|NOT_ENOUGH_REPLICAS_AFTER_APPEND"}[2m])
          or rate(chronik_request_errors_total{error="REQUEST_TIMED_OUT", api!="Produce"}[2m])) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.api }} requests to {{ $labels.job }} keep failing with {{ $labels.error }}."
      - alert: ChronikUncleanElection
        expr: >-
          increase(chronik_unclean_elections_total[1h]) > 0
          or (chronik_unclean_elections_total > 0 and time() - process_start_time_seconds < 3600)
        labels:
          severity: critical
        annotations:
          summary: "Partitions of {{ $labels.job }} have new leaders that may lack committed records."
  # The cluster serves, but has lost a reserve.
  - name: chronik-reserves
    rules:
      - alert: ChronikBrokerDemoted
        expr: >-
          max by (job, namespace, broker, fault)
          (chronik_broker_demoted and on (job, namespace, instance) chronik_metadata_stale == 0) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Broker {{ $labels.broker }} of {{ $labels.job }} is demoted: {{ $labels.fault }}."
      - alert: ChronikNodeOverloaded
        expr: chronik_overloaded > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is much slower than the other nodes because of its load."
      - alert: ChronikBrokersFenced
        expr: max by (job, namespace) (chronik_brokers_fenced) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanize }} brokers of {{ $labels.job }} are fenced."
      - alert: ChronikPartitionsUnderReplicated
        expr: max by (job, namespace) (chronik_partitions_under_replicated) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanize }} partitions of {{ $labels.job }} have replicas that are out of sync."
      - alert: ChronikBrokersFlapping
        expr: max by (job, namespace) (increase(chronik_broker_fencings_total[1h])) > 5
        labels:
          severity: warning
        annotations:
          summary: "Brokers of {{ $labels.job }} were fenced {{ $value | humanize }} times in an hour."
      - alert: ChronikDiskFilling
        # The node judges by the topics' growth and retention, and reports +Inf until it warns.
        expr: chronik_volume_full_seconds < +Inf
        labels:
          severity: warning
        annotations:
          summary: >-
            The {{ $labels.disk }} disk of {{ $labels.instance }} will be full in {{ $value | humanizeDuration }}, mostly because of
            {{ if $labels.cause }}the topic {{ $labels.cause }}{{ else }}other programs or files{{ end }}. chronik cluster status has the remedy.
      - alert: ChronikDiskSlow
        expr: histogram_quantile(0.99, rate(chronik_wal_sync_seconds_bucket[5m])) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "One in 100 syncs of {{ $labels.instance }} takes {{ $value | humanize }} s or more."
      - alert: ChronikMemoryNearLimit
        expr: process_resident_memory_bytes / (chronik_memory_limit_bytes > 0) > 0.9
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory limit."
      - alert: ChronikRecordsDamaged
        expr: >-
          increase(chronik_store_damaged_ranges_total[1h]) > 0
          or (chronik_store_damaged_ranges_total > 0 and time() - process_start_time_seconds < 3600)
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has found damaged records."
      - alert: ChronikRecordsKept
        expr: chronik_replica_kept_files > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has records that may have been acknowledged, and that the other replicas lack."
      - alert: ChronikPanics
        expr: >-
          increase(chronik_panics_total[1h]) > 0
          or (chronik_panics_total > 0 and time() - process_start_time_seconds < 3600)
        labels:
          severity: warning
        annotations:
          summary: "A bug has ended requests or background jobs on {{ $labels.instance }}."
      - alert: ChronikInvariantBroken
        expr: chronik_invariant_violations_total > 0
        labels:
          severity: warning
        annotations:
          summary: "A bug has broken an invariant on {{ $labels.instance }}."
      - alert: ChronikReplicasDiffer
        expr: increase(chronik_replica_differences_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} leads partitions whose replicas have different records."
      - alert: ChronikCompactionFailing
        expr: chronik_log_cleaner_uncleanable_partitions > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot compact {{ $value | humanize }} partitions."
      - alert: ChronikClientStateNearLimit
        expr: chronik_client_state_usage_ratio >= 0.75
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory for {{ $labels.kind }}.
            {{ if $labels.user }}{{ $labels.user }} with client ID "{{ $labels.client_id }}" creates the most.{{ else }}No application stands out since the node started.{{ end }}
            Remedy: {{ $labels.remedy }}.
      - alert: ChronikClockSkew
        expr: abs(chronik_clock_skew_seconds) > 2
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from the time that the cluster trusts by {{ $value | humanizeDuration }}."
      - alert: ChronikCertificateExpiring
        expr: chronik_certificate_expiry_seconds < 14 * 86400
        labels:
          severity: warning
        annotations:
          summary: "The {{ $labels.use }} certificate of {{ $labels.instance }} has {{ $value | humanizeDuration }} left."
      - alert: ChronikAuditEventsDropped
        expr: increase(chronik_audit_events_dropped_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "The audit log of {{ $labels.instance }} misses events."
  # An application has a problem.
  - name: chronik-applications
    rules:
      - alert: ChronikGroupLagging
        expr: sum by (job, namespace, group) (chronik_group_lag) > 100000
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The group {{ $labels.group }} is {{ $value | humanize }} records behind."
      # While the coordinator moves, the metric is absent and its last value holds.
      - alert: ChronikGroupTooFarBehind
        expr: >-
          max by (job, namespace, group) (chronik_group_late_partitions
          or (last_over_time(chronik_group_late_partitions[2m])
          unless on (job, namespace, group) chronik_group_late_partitions)) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The group {{ $labels.group }} is further behind than its chronik.max.behind.ms allows in {{ $value | humanize }} partitions."
      # Records wait at the same position now, five minutes ago and ten minutes ago. The windows bridge
      # restarts of the members. While the coordinator moves, the lag is absent and the last position holds.
      - alert: ChronikGroupStalled
        expr: >-
          count by (job, namespace, group, topic) (
          max by (job, namespace, group, topic, partition) (chronik_group_waiting_position
          or (last_over_time(chronik_group_waiting_position[2m])
          unless on (job, namespace, group, topic, partition) chronik_group_lag))
          == max by (job, namespace, group, topic, partition) (last_over_time(chronik_group_waiting_position[5m] offset 5m))
          == max by (job, namespace, group, topic, partition) (last_over_time(chronik_group_waiting_position[5m] offset 10m)))
          unless on (job, namespace, group) last_over_time(chronik_group_consumers_lost[2m])
          unless on (job, namespace, group) last_over_time(chronik_group_paused[10m])
        labels:
          severity: warning
        annotations:
          summary: "The group {{ $labels.group }} has made no progress for ten minutes in {{ $value | humanize }} partitions of {{ $labels.topic }}, where records wait."
      # The same, for a group whose last member has died or hung.
      - alert: ChronikGroupConsumersLost
        expr: >-
          count by (job, namespace, group, topic) (
          max by (job, namespace, group, topic, partition) (chronik_group_waiting_position
          or (last_over_time(chronik_group_waiting_position[2m])
          unless on (job, namespace, group, topic, partition) chronik_group_lag))
          == max by (job, namespace, group, topic, partition) (last_over_time(chronik_group_waiting_position[5m] offset 5m))
          == max by (job, namespace, group, topic, partition) (last_over_time(chronik_group_waiting_position[5m] offset 10m)))
          and on (job, namespace, group) last_over_time(chronik_group_consumers_lost[2m])
          unless on (job, namespace, group) last_over_time(chronik_group_paused[10m])
        labels:
          severity: warning
        annotations:
          summary: >-
            The last consumer of the group {{ $labels.group }} has died or hung, and records have waited for ten minutes
            in {{ $value | humanize }} partitions of {{ $labels.topic }}. Static members and Kafka Streams applications
            look dead even if they were stopped on purpose.
      - alert: ChronikGroupNearRetention
        expr: chronik_group_retention_used_ratio >= 0.5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Records of {{ $labels.topic }} that the group {{ $labels.group }} has not read have used {{ $value | humanizePercentage }} of their retention."
      # Retention comes close before it deletes. A deletion on request does not, and raises no alert.
      - alert: ChronikGroupRecordsDeleted
        expr: >-
          chronik_group_deleted_unread_records > 0
          and on (job, namespace, group, topic) max_over_time(chronik_group_retention_used_ratio[1h]) >= 0.5
        labels:
          severity: warning
        annotations:
          summary: "Retention has deleted up to {{ $value | humanize }} records of {{ $labels.topic }} before the group {{ $labels.group }} read them."
      - alert: ChronikLimitReached
        expr: chronik_connections_full == 1 or increase(chronik_requests_limited_total[5m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} refuses clients at a limit; chronik cluster status names it."
      - alert: ChronikProducesFailing
        expr: >-
          sum by (job, namespace, topic) (rate(chronik_topic_produce_errors_total[5m]))
          / sum by (job, namespace, topic) (rate(chronik_topic_produces_total[5m])) > 0.05
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanizePercentage }} of the writes to {{ $labels.topic }} fail."
      # increase() would miss the deaths during a move of the coordinator, and the first of a new queue.
      # A queue is new if its node had been scraped for five minutes without it. Before that, it may
      # have been missing only because Prometheus or the node had just started.
      - alert: ChronikQueueDeadLetters
        expr: >-
          sum by (job, namespace, group) (
          max by (job, namespace, group, topic, partition) (chronik_queue_dead_records_total)
          - min by (job, namespace, group, topic, partition) (
          (0 * chronik_queue_dead_records_total
          unless on (job, namespace, group, topic, partition) last_over_time(chronik_queue_dead_records_total[1h] offset 15m)
          and on (job, namespace, instance) chronik_group_offsets offset 15m
          and on (job, namespace, instance) chronik_group_offsets offset 20m)
          or min_over_time(chronik_queue_dead_records_total[15m]))) > 0
          unless on (job, namespace, group) chronik_group_paused
        labels:
          severity: warning
        annotations:
          summary: "The queue {{ $labels.group }} has given up on {{ $value | humanize }} records in the last 15 minutes."
      - alert: ChronikDeadLettersFailing
        expr: max by (job, namespace, group) (chronik_queue_dead_letters_failing) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The dead letters of the share group {{ $labels.group }} cannot be written."
      - alert: ChronikQueueRecordsDeleted
        expr: increase(chronik_share_removed_offsets_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "Records were deleted at {{ $labels.instance }} before a share group had finished them."
      - alert: ChronikTransactionOpen
        expr: chronik_transaction_oldest_seconds > 300
        labels:
          severity: warning
        annotations:
          summary: "A transaction at {{ $labels.instance }} has been open for {{ $value | humanizeDuration }}."
      - alert: ChronikRecordsExpiredOnArrival
        expr: increase(chronik_produce_expired_records_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} receives records that are older than their retention."
  # Only clusters with a bucket have these metrics.
  - name: chronik-bucket
    rules:
      - alert: ChronikBucketUnusable
        expr: chronik_bucket_problems > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} reports that nodes cannot use the bucket, so disks fill up."
      - alert: ChronikUploadsFailing
        expr: chronik_tier_failing_seconds > 3600
        labels:
          severity: warning
        annotations:
          summary: "Uploads of {{ $labels.instance }} have failed for {{ $value | humanizeDuration }}."
      - alert: ChronikDownloadsFailing
        expr: rate(chronik_tier_fetch_errors_total[5m]) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Consumers of {{ $labels.instance }} wait for downloads that fail."
      - alert: ChronikReplicationBypassesBucket
        # The value is in dollars a day, at $0.02 per GB.
        expr: rate(chronik_transit_sent_bytes_total{way="fallback"}[5m]) * 86400 * 0.02 / 1e9 > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} replicates to other racks over the network instead of the bucket, for about ${{ $value | printf \"%.2f\" }} a day."
      - alert: ChronikBackupBehind
        expr: chronik_backup_age_seconds > 300
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} does not save the new records of {{ $labels.topic }} in the bucket."
      - alert: ChronikErasureOverdue
        expr: chronik_bucket_erasure_lag_seconds > 7200
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has not erased deleted records from the bucket within two hours."
      - alert: ChronikRegionNotPublishing
        expr: chronik_region_publish_lag_seconds > 300
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} does not publish its records for the second region."
      - alert: ChronikRegionLagging
        expr: chronik_region_lag_seconds > 300 or chronik_region_failing == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} falls behind the cluster that it follows."
      - alert: ChronikRegionTakenOver
        expr: chronik_region_refusing == 1
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} refuses writes, because another cluster has taken over."
      - alert: ChronikTableFailing
        expr: chronik_table_failing == 1 or chronik_table_lag_seconds > 3600
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The table of {{ $labels.topic }} is not continued."
  # Only clusters with a link to another Kafka cluster have these metrics.
  - name: chronik-links
    rules:
      - alert: ChronikLinkStopped
        expr: sum by (job, namespace, link) (chronik_link_partitions_stopped) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanize }} partitions have stopped following the link {{ $labels.link }}."
      - alert: ChronikLinkFailing
        expr: sum by (job, namespace, link) (chronik_link_partitions_waiting + chronik_link_problems) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The link {{ $labels.link }} cannot copy everything from its source."
