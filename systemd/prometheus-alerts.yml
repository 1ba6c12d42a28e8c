# Alerting rules, for the rule_files of a Prometheus that scrapes the nodes as the job "flumen". See docs/reference/metrics.md and docs/runbook.md.
groups:
  - name: flumen
    rules:
      - alert: FlumenDown
        expr: up{job="flumen"} == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} is down: journalctl -u flumen"}
      - alert: FlumenDiskFull
        expr: flumen_disk_full == 1
        for: 0m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} rejects records because its disk is full: lower retention, or delete topics"}
      - alert: FlumenNoLeader
        expr: flumen_partitions_without_leader > 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} has partitions without a leader: flumen cluster status"}
      - alert: FlumenWritesRejected
        expr: sum by (job) (flumen_partitions_by_status{status=~"under_min_isr|not_committing"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "Partitions reject writes because too few replicas are in sync: flumen cluster status"}
      - alert: FlumenDamage
        # Data corruption. The alert keeps its name because Alertmanager routes may match on it.
        expr: flumen_partitions_corrupt > 0
        for: 0m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} has corrupt records: flumen topic list"}
      - alert: FlumenNoController
        expr: sum by (job) (flumen_controller) != 1
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "The cluster has no controller: start the offline nodes"}
      - alert: FlumenReplicasBehind
        # Under load, a few entries are always in flight.
        expr: flumen_replica_lag_entries > 100 or (flumen_replica_lag_entries > 0 and on (instance, shard) rate(flumen_journal_appends_total[5m]) < 1)
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} leads partitions with lagging replicas on node {{ $labels.node }}: flumen cluster status"}
      - alert: FlumenReplicasOutOfSync
        expr: sum by (job, node) (flumen_replicas_out_of_sync) > 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "Node {{ $labels.node }} has replicas outside the ISR; do not restart any other node: flumen cluster check"}
      - alert: FlumenRetentionLowered
        # The hold lasts one hour, and then the records are deleted.
        expr: sum by (instance) (flumen_retention_held_bytes{reason="default_lowered"}) > 0
        for: 0m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} will delete records within an hour because a default was lowered: its log has the command that keeps them"}
      - alert: FlumenRetentionHeld
        expr: sum by (instance, reason) (flumen_retention_held_bytes{reason!="default_lowered"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} holds back deletion ({{ $labels.reason }}), so its disk may fill: flumen cluster status"}
      - alert: FlumenCompactionHeld
        expr: sum by (instance, reason) (flumen_compaction_held_partitions{reason=~"corrupt|disk_full|bad_batch|failed"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} cannot compact some partitions ({{ $labels.reason }}), so replaced and deleted values stay: flumen topic describe"}
      - alert: FlumenCompactionDelayed
        # The other holds end by themselves, unless backups run back to back, for example.
        expr: max by (instance) (flumen_compaction_delay_seconds > 3600 or flumen_compaction_held_partitions{reason=~"backup|clock|incomplete|restored"} > 0)
        for: 3h
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} has been behind with compaction for over 3 hours: flumen topic describe"}
      - alert: FlumenTransactionOpenTooLong
        # Raise it if an application keeps transactions open for longer, as Flink does between checkpoints.
        expr: max by (job) (flumen_transaction_oldest_open_seconds) > 300
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "A transaction has been open for over 5 minutes, and holds back consumers: flumen transaction list --open"}
      - alert: FlumenMirrorLagging
        # Set it to the data loss that a failover may have. It also fires during a long first copy.
        expr: max by (job, mirror) (flumen_mirror_lag_seconds) > 60
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Mirror {{ $labels.mirror }} is over a minute behind its source: flumen mirror status"}
      - alert: FlumenMirrorStopped
        expr: max by (job, mirror) (flumen_mirror_partitions_stopped + flumen_mirror_errors) > 0
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "Mirror {{ $labels.mirror }} fails to copy a partition, a topic or offsets: flumen mirror status"}
      - alert: FlumenMirrorWarning
        expr: max by (job, mirror) (flumen_mirror_warnings) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Mirror {{ $labels.mirror }} has a warning, such as records at a promoted source: flumen mirror status"}
      - alert: FlumenUploadsFailing
        expr: max by (job, topic) (flumen_tiering_partitions_failing_uploads) > 0
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "Topic {{ $labels.topic }} fails to write to the object store, so its drives fill up: flumen tiering status"}
      - alert: FlumenUploadsLagging
        expr: max by (job, topic) (flumen_tiering_upload_lag_seconds) > 7200
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Topic {{ $labels.topic }} has records that have waited over two hours for their upload: flumen tiering status"}
      - alert: FlumenRemoteReadsFailing
        expr: max by (job, topic) (flumen_tiering_partitions_failing_reads) > 0
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "Objects of topic {{ $labels.topic }} are unreachable, missing or corrupt: flumen tiering status"}
      - alert: FlumenStoreUnreachable
        expr: flumen_tiering_store_reachable == 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} cannot reach the object store: flumen tiering status"}
      - alert: FlumenPurgeFailing
        expr: flumen_tiering_purges_failing > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The objects of a deleted topic stay in the store: flumen cluster status"}
      - alert: FlumenCoordinatorNearLimit
        # Early expiry holds transactional ids at 90%.
        expr: flumen_coordinator_usage{limit!~"transactional.*"} / flumen_coordinator_limit > 0.8 or flumen_coordinator_usage / flumen_coordinator_limit > 0.95
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The coordinator is near its limit {{ $labels.limit }}, at which it rejects new groups, offsets or ids: flumen cluster check"}
      - alert: FlumenClockSkew
        expr: abs(flumen_clock_skew_seconds) > 10
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The clock of {{ $labels.instance }} differs from the cluster's by over 10 s: check its time synchronization"}
      - alert: FlumenConfigMismatch
        expr: max by (job) (flumen_config_mismatches) > 0
        for: 30m
        labels: {severity: warning}
        annotations: {summary: "The nodes have different topic defaults: flumen cluster status"}
      - alert: FlumenSlowAcks
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(flumen_append_duration_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} has a p99 produce latency above 100 ms: flumen top"}
      - alert: FlumenGroupLags
        expr: flumen_group_lag_seconds > 900
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} has a consumer group that lags by over 15 minutes: flumen group describe {{ $labels.group }}"}
      - alert: FlumenOpenFiles
        expr: process_open_fds{job="flumen"} / process_max_fds > 0.9
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} is near its open file limit: raise LimitNOFILE"}
      - alert: FlumenRestarts
        expr: changes(process_start_time_seconds{job="flumen"}[30m]) > 2
        for: 0m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} is restarting repeatedly: journalctl -u flumen"}
      - alert: FlumenCertificateExpiring
        expr: flumen_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires within 30 days: flumen security cert"}
      - alert: FlumenCertificateExpiringSoon
        # Once it has expired, this Prometheus cannot scrape the node either.
        expr: flumen_certificate_expiry_timestamp_seconds - time() < 3 * 86400
        for: 0m
        labels: {severity: critical}
        annotations: {summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires within 3 days, and then nothing can connect: flumen security cert"}
      - alert: FlumenCertificateReloadFailing
        expr: flumen_certificate_reload_failing == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} cannot use its new certificate files, and would not restart with them: journalctl -u flumen"}
      - alert: FlumenRevocationListOutdated
        expr: time() - flumen_crl_next_update_timestamp_seconds > 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} may accept recently revoked certificates: flumen security status"}
      - alert: FlumenOAuthKeysOutdated
        expr: time() - flumen_oauth_keys_loaded_timestamp_seconds > 2 * 3600
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} cannot load the identity provider's keys: flumen security status"}
      - alert: FlumenSecurityNotEnforced
        expr: flumen_security_mode{mode="enforce"} == 0
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} serves clients without a login: flumen security status"}
      - alert: FlumenStalls
        expr: sum by (instance, stage) (rate(flumen_stalls_total[5m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations: {summary: "Acknowledgements on {{ $labels.instance }} keep stalling in the stage {{ $labels.stage }}: its log names the remedy"}
      - alert: FlumenLoginFailures
        expr: rate(flumen_login_failures_total[5m]) + rate(flumen_tls_handshake_failures_total[5m]) > 1
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} keeps refusing logins or TLS handshakes: its log names the clients"}
      - alert: FlumenDiskLow
        expr: min by (instance) (flumen_disk_free_bytes / flumen_disk_size_bytes) < 0.1
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The disk of {{ $labels.instance }} is over 90% full: flumen top"}
      - alert: FlumenDiskFilling
        expr: min by (instance) (flumen_disk_time_until_full_seconds) < 4 * 3600
        for: 15m
        labels: {severity: critical}
        annotations: {summary: "The disk of {{ $labels.instance }} will be full within 4 hours: flumen top"}
      - alert: FlumenSlowDisk
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(flumen_journal_write_duration_seconds_bucket[5m]))) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "Durable writes on {{ $labels.instance }} have a p99 above 50 ms: check its disk"}
      - alert: FlumenDriveFailed
        expr: flumen_drive_failed == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} runs without the drive of {{ $labels.directory }}: flumen status"}
      - alert: FlumenDriveSlow
        expr: flumen_drive_slow == 1
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "Leaders avoid the slow drive of {{ $labels.directory }} on {{ $labels.instance }}: check the drive"}
      - alert: FlumenSlowFollowers
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(flumen_ack_stage_duration_seconds_bucket{stage="followers"}[5m]))) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} waits over 50 ms for its followers at p99: flumen top"}
      - alert: FlumenElections
        # Silence it during a rolling restart or a rebalancing that takes longer.
        expr: sum by (job) (rate(flumen_elections_total[5m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations: {summary: "Leaders keep changing: the nodes' logs name the cause"}
      - alert: FlumenReassignmentSlow
        expr: max by (job) (flumen_partitions_reassigning) > 0
        for: 6h
        labels: {severity: warning}
        annotations: {summary: "Reassignments have been running for 6 hours: flumen cluster status"}
      - alert: FlumenTopicErrors
        expr: sum by (job, topic) (rate(flumen_topic_errors_total[5m])) > 1
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "Requests for {{ $labels.topic }} keep failing: flumen client list --topic={{ $labels.topic }}"}
      - alert: FlumenQueueBacklog
        # Raise it for a queue with queue.delay.ms. The range covers the seconds in which a new leader reads the log.
        expr: max by (job, queue) (max_over_time(flumen_queue_oldest_age_seconds[2m])) > 900
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The queue {{ $labels.queue }} has a record that is over 15 minutes old: flumen queue stats"}
      - alert: FlumenDeadLetters
        expr: sum by (job, queue) (flumen_queue_dead_letter_records) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The queue {{ $labels.queue }} has dead-letter records: flumen queue dead-letters"}
