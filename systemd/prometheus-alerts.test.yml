# Tests for `promtool test rules`. Each input is healthy for 40 minutes, and then shows the alert's problem.
rule_files: [prometheus-alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="flumen"}', values: 1x40 0x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenDown"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenDown",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_disk_full', values: 0x40 1x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenDiskFull"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenDiskFull",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_partitions_without_leader', values: 0x40 1x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenNoLeader"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenNoLeader",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_partitions_by_status{status="under_replicated"}', values: 1x440}
      - {series: 'flumen_partitions_by_status{status="under_min_isr"}', values: 0x40 1x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenWritesRejected"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenWritesRejected",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_partitions_corrupt', values: 0x40 1x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenDamage"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenDamage",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_controller{instance="a"}', values: 1x40 0x400}
      - {series: 'flumen_controller{instance="b"}', values: 0x40 0x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenNoController"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenNoController",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_replica_lag_entries{node="2"}', values: 3x40 3x400}
      - {series: 'flumen_journal_appends_total', values: 0+600x40 24000x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenReplicasBehind"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenReplicasBehind",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_replicas_out_of_sync', values: 0x40 1x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenReplicasOutOfSync"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenReplicasOutOfSync",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_retention_held_bytes{reason="default_lowered"}', values: 0x40 1x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenRetentionLowered"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenRetentionLowered",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_retention_held_bytes{reason="clock"}', values: 0x40 1x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenRetentionHeld"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenRetentionHeld",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_compaction_held_partitions{reason="failed"}', values: 0x40 1x400}
      - {series: 'flumen_compaction_held_partitions{reason="backup"}', values: 1x40 0x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenCompactionHeld"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenCompactionHeld",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_compaction_delay_seconds', values: 60x40 4000x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenCompactionDelayed"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenCompactionDelayed",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_transaction_oldest_open_seconds', values: 60x40 400x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenTransactionOpenTooLong"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenTransactionOpenTooLong",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_coordinator_usage{limit="offsets_bytes"}', values: 50x40 85x400}
      - {series: 'flumen_coordinator_limit{limit="offsets_bytes"}', values: 100x440}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenCoordinatorNearLimit"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenCoordinatorNearLimit",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_clock_skew_seconds', values: 1x40 -20x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenClockSkew"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenClockSkew",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_config_mismatches', values: 0x40 1x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenConfigMismatch"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenConfigMismatch",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_append_duration_seconds_bucket{le="0.01"}', values: 0+1x40 40x400}
      - {series: 'flumen_append_duration_seconds_bucket{le="1"}', values: 0+1x441}
      - {series: 'flumen_append_duration_seconds_bucket{le="+Inf"}', values: 0+1x441}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenSlowAcks"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenSlowAcks",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_group_lag_seconds', values: 60x40 1000x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenGroupLags"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenGroupLags",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'process_open_fds{job="flumen"}', values: 50x40 95x400}
      - {series: 'process_max_fds{job="flumen"}', values: 100x40 100x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenOpenFiles"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenOpenFiles",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{job="flumen"}', values: 0x40 0+60x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenRestarts"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenRestarts",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_certificate_expiry_timestamp_seconds', values: 9000000x40 900000x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenCertificateExpiring"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenCertificateExpiring",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_certificate_expiry_timestamp_seconds', values: 900000x40 90000x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenCertificateExpiringSoon"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenCertificateExpiringSoon",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_certificate_reload_failing', values: 0x40 1x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenCertificateReloadFailing"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenCertificateReloadFailing",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: flumen_crl_next_update_timestamp_seconds, values: 3600x440}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenRevocationListOutdated"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenRevocationListOutdated",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: flumen_oauth_keys_loaded_timestamp_seconds, values: 3600x440}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenOAuthKeysOutdated"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenOAuthKeysOutdated",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_security_mode{mode="enforce"}', values: 1x40 0x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenSecurityNotEnforced"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenSecurityNotEnforced",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_stalls_total', values: 0x40 0+1x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenStalls"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenStalls",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_login_failures_total', values: 0x40 0+40x400}
      - {series: 'flumen_tls_handshake_failures_total', values: 0x40 0+40x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenLoginFailures"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenLoginFailures",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_disk_free_bytes', values: 20x40 5x400}
      - {series: 'flumen_disk_size_bytes', values: 100x40 100x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenDiskLow"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenDiskLow",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_disk_time_until_full_seconds', values: 90000x40 3600x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenDiskFilling"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenDiskFilling",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_journal_write_duration_seconds_bucket{le="0.01"}', values: 0+1x40 40x400}
      - {series: 'flumen_journal_write_duration_seconds_bucket{le="1"}', values: 0+1x441}
      - {series: 'flumen_journal_write_duration_seconds_bucket{le="+Inf"}', values: 0+1x441}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenSlowDisk"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenSlowDisk",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_ack_stage_duration_seconds_bucket{stage="followers",le="0.01"}', values: 0+1x40 40x400}
      - {series: 'flumen_ack_stage_duration_seconds_bucket{stage="followers",le="1"}', values: 0+1x441}
      - {series: 'flumen_ack_stage_duration_seconds_bucket{stage="followers",le="+Inf"}', values: 0+1x441}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenSlowFollowers"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenSlowFollowers",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_drive_slow{directory="/b"}', values: 0x40 1x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenDriveSlow"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenDriveSlow",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_drive_failed{directory="/b"}', values: 0x40 1x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenDriveFailed"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenDriveFailed",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_elections_total', values: 0x40 0+1x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenElections"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenElections",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_partitions_reassigning', values: 0x40 1x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenReassignmentSlow"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenReassignmentSlow",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_topic_errors_total', values: 0x40 0+120x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenTopicErrors"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenTopicErrors",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_queue_oldest_age_seconds', values: 60x40 1000x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenQueueBacklog"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenQueueBacklog",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  # The low age that a new leader reports at first does not clear the alert.
  - interval: 1m
    input_series:
      - {series: 'flumen_queue_oldest_age_seconds', values: 1000x19 5 1000x19 5x20}
    promql_expr_test:
      - {eval_time: 21m, expr: 'count(ALERTS{alertname="FlumenQueueBacklog",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
      - {eval_time: 50m, expr: 'ALERTS{alertname="FlumenQueueBacklog"}'}
  - interval: 1m
    input_series:
      - {series: 'flumen_queue_dead_letter_records', values: 0x40 1x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenDeadLetters"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenDeadLetters",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_mirror_lag_seconds{mirror="old"}', values: 1x40 90x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenMirrorLagging"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenMirrorLagging",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_mirror_partitions_stopped{mirror="old"}', values: 0x40 1x400}
      - {series: 'flumen_mirror_errors{mirror="old"}', values: 0x440}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenMirrorStopped"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenMirrorStopped",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_mirror_warnings{mirror="old"}', values: 0x40 1x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenMirrorWarning"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenMirrorWarning",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_tiering_partitions_failing_uploads{topic="t"}', values: 0x40 1x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenUploadsFailing"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenUploadsFailing",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_tiering_upload_lag_seconds{topic="t"}', values: 7200x40 7201x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenUploadsLagging"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenUploadsLagging",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: 'flumen_tiering_partitions_failing_reads{topic="t"}', values: 0x40 1x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenRemoteReadsFailing"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenRemoteReadsFailing",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: flumen_tiering_store_reachable, values: 1x40 0x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenStoreUnreachable"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenStoreUnreachable",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
  - interval: 1m
    input_series:
      - {series: flumen_tiering_purges_failing, values: 0x40 1x400}
    promql_expr_test:
      - {eval_time: 39m, expr: 'ALERTS{alertname="FlumenPurgeFailing"}'}
      - {eval_time: 7h, expr: 'count(ALERTS{alertname="FlumenPurgeFailing",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
