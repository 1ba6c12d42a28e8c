# For rule_files of a Prometheus that scrapes the nodes as the job "flumen". See docs/metrics.md and docs/trouble.md.
groups:
  - name: flumen
    rules:
      - alert: FlumenDown
        expr: up{job="flumen"} == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} does not answer: journalctl -u flumen"}
      - alert: FlumenDiskFull
        expr: flumen_disk_full == 1
        for: 0m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} refuses records: lower retention, or delete topics"}
      - alert: FlumenNoLeader
        expr: flumen_partitions_without_leader > 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} has partitions that nobody leads: flumen cluster status"}
      - alert: FlumenDamage
        expr: flumen_partitions_damaged > 0
        for: 0m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} has damaged records: flumen topic list"}
      - alert: FlumenNoController
        expr: sum by (job) (flumen_controller) != 1
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "The cluster has no controller: start the nodes that are away"}
      - alert: FlumenReplicasBehind
        # Under load a few entries are always on their way.
        expr: flumen_replica_lag_entries > 100 or (flumen_replica_lag_entries > 0 and on (instance, shard) rate(flumen_journal_appends_total[5m]) < 1)
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} leads replicas that stay behind on node {{ $labels.node }}: flumen cluster status"}
      - alert: FlumenSlowAcks
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(flumen_append_duration_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} takes over 100 ms for an ack: look at its disk"}
      - alert: FlumenGroupLags
        expr: flumen_group_lag_seconds > 900
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} has a group that lags: flumen group describe {{ $labels.group }}"}
      - alert: FlumenOpenFiles
        expr: process_open_fds{job="flumen"} / process_max_fds > 0.9
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} is near its limit of open files: raise LimitNOFILE"}
      - alert: FlumenRestarts
        expr: changes(process_start_time_seconds{job="flumen"}[30m]) > 2
        for: 0m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} starts again and again: journalctl -u flumen"}
