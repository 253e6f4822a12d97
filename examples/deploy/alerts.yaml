# Alerts for a cluster that is scraped as the job "mycnet". The thresholds are starting points.
groups:
  - name: mycnet
    rules:
      - alert: MycnetNodeDown
        expr: up{job="mycnet"} == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is down; run `mycnet status` on another node."
      - alert: MycnetNodeUnwell
        expr: mycnet_node_health > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node_id }} is not healthy; run `mycnet status` on it for the reason."
      - alert: MycnetWritesRefused
        expr: mycnet_writes_refused > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.node_id }} finds that the cluster refuses writes; run `mycnet status` on it for the reason."
      - alert: MycnetClockWrong
        expr: abs(mycnet_clock_offset_seconds) > 10
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.node_id }} differs from the other nodes' by {{ $value | humanizeDuration }}; check its time synchronization."
      - alert: MycnetCallsFail
        # Errors defined by a service and caller errors are normal responses, so they do not count.
        expr: |
          sum by (service, method) (rate(mycnet_service_errors_total{code=~"internal|overloaded|unavailable|deadline_exceeded"}[5m]))
            / sum by (service, method) (rate(mycnet_service_calls_total[5m])) > 0.05
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanizePercentage }} of {{ $labels.service }}/{{ $labels.method }} calls fail."
      - alert: MycnetCallsSlow
        # Excludes the built-in services, some of which long-poll.
        expr: |
          histogram_quantile(0.99, sum by (le, service, method)
            (rate(mycnet_service_call_duration_seconds_bucket{service!~"mycnet[.].*"}[5m]))) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The p99 latency of {{ $labels.service }}/{{ $labels.method }} is above 1 s."
      - alert: MycnetGatewayFails
        expr: |
          sum by (node_id) (rate(mycnet_gateway_requests_total{status=~"5.."}[5m]))
            / sum by (node_id) (rate(mycnet_gateway_requests_total[5m])) > 0.05
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.node_id }} fail."
      - alert: MycnetOutboxGrows
        expr: deriv(mycnet_communication_outbox_messages[10m]) > 0 and mycnet_communication_outbox_messages > 100
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The backlog of guaranteed messages is growing on {{ $labels.node_id }}; run `mycnet outbox` on it."
      - alert: MycnetDeadLetters
        expr: mycnet_communication_dead_letters > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node_id }} has dead-lettered messages that it could not handle; `mycnet outbox` on it has the reasons."
      - alert: MycnetShardsUnavailable
        # Every host of a shard reports it, so the hosts are not summed.
        expr: max by (log) (mycnet_shards_unavailable) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Shards of {{ $labels.log }} do not answer; `mycnet status` on a node that hosts or calls it has the reason."
      - alert: MycnetShardsShortOfCopies
        expr: max by (log) (mycnet_shards_short_of_copies) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} shards of {{ $labels.log }} lack a copy; `mycnet status` on a node that hosts it names them."
      - alert: MycnetShardsUnderReplicated
        expr: sum by (log) (mycnet_shards_under_replicated) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} shards of {{ $labels.log }} have a copy that is not catching up; `mycnet status` on a node that hosts it names the copy."
      - alert: MycnetBackupFails
        # Every node with the schedule reports the same number.
        expr: max(mycnet_backup_consecutive_failures) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The last {{ $value }} scheduled backups failed; `mycnet status` has the reason."
      - alert: MycnetBackupTooOld
        # Set this to the maxAge of mycnet.backups.
        expr: min(mycnet_backup_age_seconds) > 26 * 3600
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The last good backup is {{ $value | humanizeDuration }} old; `mycnet status` has the reason, and `mycnet cron run mycnet.backups` takes one."
