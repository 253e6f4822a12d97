# Alerts for a cluster that is scraped as the job "mycnet". The thresholds are starting points.
# Each `runbook` is a page of the manual: docs/operations/troubleshooting.md.
groups:
  - name: mycnet
    rules:
      - alert: MycnetNodeDown
        expr: up{job="mycnet"} == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is down; run `mycnet status` on another node."
          runbook: docs/operations/troubleshooting.md#mycnetnodedown
      - alert: MycnetNodeUnwell
        expr: mycnet_node_health > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node_id }} is not healthy; run `mycnet status` on it for the reason."
          runbook: docs/operations/troubleshooting.md#mycnetnodeunwell
      - alert: MycnetWritesRefused
        expr: mycnet_writes_refused > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.node_id }} finds that the cluster refuses writes; run `mycnet status` on it for the reason."
          runbook: docs/operations/troubleshooting.md#mycnetwritesrefused
      - alert: MycnetClockWrong
        expr: abs(mycnet_clock_offset_seconds) > 10
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.node_id }} differs from the other nodes' by {{ $value | humanizeDuration }}; `mycnet status` says which way. Check its time synchronization."
          runbook: docs/operations/troubleshooting.md#mycnetclockwrong
      - alert: MycnetCallsFail
        # Errors defined by a service and caller errors are normal responses, so they do not count.
        # The window is shorter than `for`, or a burst that has long ended would fire the alert.
        expr: |
          sum by (service, method) (rate(mycnet_service_errors_total{code=~"internal|overloaded|unavailable|deadline_exceeded"}[3m]))
            / sum by (service, method) (rate(mycnet_service_calls_total[3m])) > 0.05
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanizePercentage }} of {{ $labels.service }}/{{ $labels.method }} calls fail; `mycnet top` shows on which nodes, and `mycnet logs --level warn` has unexpected errors."
          runbook: docs/operations/troubleshooting.md#mycnetcallsfail
      - alert: MycnetCallsSlow
        # Excludes the built-in services, some of which long-poll.
        expr: |
          histogram_quantile(0.99, sum by (le, service, method)
            (rate(mycnet_service_call_duration_seconds_bucket{service!~"mycnet[.].*"}[5m]))) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The p99 latency of {{ $labels.service }}/{{ $labels.method }} is above 1 s; `mycnet top` shows the load of its nodes."
          runbook: docs/operations/troubleshooting.md#mycnetcallsslow
      - alert: MycnetGatewayFails
        expr: |
          sum by (node_id) (rate(mycnet_gateway_requests_total{status=~"5.."}[3m]))
            / sum by (node_id) (rate(mycnet_gateway_requests_total[3m])) > 0.05
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.node_id }} fail; `mycnet top` shows the methods that fail, and `mycnet services` which have a server."
          runbook: docs/operations/troubleshooting.md#mycnetgatewayfails
      - alert: MycnetOutboxGrows
        expr: deriv(mycnet_communication_outbox_messages[10m]) > 0 and mycnet_communication_outbox_messages > 100
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The backlog of guaranteed messages is growing on {{ $labels.node_id }}; run `mycnet outbox` on it."
          runbook: docs/operations/troubleshooting.md#mycnetoutboxgrows
      - alert: MycnetDeadLetters
        expr: mycnet_communication_dead_letters > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node_id }} has dead-lettered messages that it could not handle; `mycnet outbox` on it has the reasons."
          runbook: docs/operations/troubleshooting.md#mycnetdeadletters
      - alert: MycnetShardsUnavailable
        # Every host of a shard reports it, so the hosts are not summed.
        expr: max by (log) (mycnet_shards_unavailable) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Shards of {{ $labels.log }} do not answer; `mycnet status` on a node that hosts or calls it has the reason."
          runbook: docs/operations/troubleshooting.md#mycnetshardsunavailable
      - alert: MycnetShardsShortOfCopies
        expr: max by (log) (mycnet_shards_short_of_copies) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} shards of {{ $labels.log }} lack a copy; `mycnet status` on a node that hosts it names them."
          runbook: docs/operations/troubleshooting.md#mycnetshardsshortofcopies
      - alert: MycnetShardsUnderReplicated
        # A host behind a slow link often seems down for a moment, which must not restart the wait.
        expr: sum by (log) (max_over_time(mycnet_shards_under_replicated[2m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} shards of {{ $labels.log }} have a copy that is not catching up; `mycnet status` on a node that hosts it names the copy."
          runbook: docs/operations/troubleshooting.md#mycnetshardsunderreplicated
      - alert: MycnetBackupFails
        # Every node with the schedule reports the same number.
        expr: max(mycnet_backup_consecutive_failures) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The last {{ $value }} scheduled backups failed; `mycnet status` has the reason."
          runbook: docs/operations/troubleshooting.md#mycnetbackupfails
      - alert: MycnetBackupTooOld
        # Set this to the maxAge of mycnet.backups.
        expr: min(mycnet_backup_age_seconds) > 26 * 3600
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The last good backup is {{ $value | humanizeDuration }} old; `mycnet status` has the reason, and `mycnet cron run mycnet.backups` takes one."
          runbook: docs/operations/troubleshooting.md#mycnetbackuptooold
  # The application's work, when it fails or waits.
  - name: mycnet-work
    rules:
      - alert: MycnetCallsUnanswered
        # Counted by the callers, so it also fires if no node serves the service.
        expr: |
          sum by (service, method) (rate(mycnet_client_errors_total{code=~"unavailable|unreachable|link_lost|overloaded|deadline_exceeded|no_quorum"}[5m]))
            / sum by (service, method) (rate(mycnet_client_calls_total[5m])) > 0.05
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanizePercentage }} of {{ $labels.service }}/{{ $labels.method }} calls get no result; `mycnet services` shows which nodes serve it."
          runbook: docs/operations/troubleshooting.md#mycnetcallsunanswered
      - alert: MycnetJobsFailed
        # The second line finds failures before the first scrape of a counter, which increase() misses.
        expr: |
          sum by (queue) (increase(mycnet_queue_failed_total[15m])) > 0
            or sum by (queue) (mycnet_queue_failed_total unless mycnet_queue_failed_total offset 15m) > 0
        labels: { severity: warning }
        annotations:
          summary: "Jobs of {{ $labels.queue }} have failed for good in the last 15 minutes; see `mycnet queues list {{ $labels.queue }} failed`."
          runbook: docs/operations/troubleshooting.md#mycnetjobsfailed
      - alert: MycnetJobAttemptsFail
        # Retries can go on for hours before a job fails for good.
        expr: |
          sum by (queue) (rate(mycnet_queue_failed_attempts_total[10m]))
            > sum by (queue) (rate(mycnet_queue_completed_total[10m]))
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Most attempts of {{ $labels.queue }} fail; `mycnet queues list {{ $labels.queue }} delayed` has the jobs that wait for a retry, and `mycnet queues get {{ $labels.queue }} <id>` their errors."
          runbook: docs/operations/troubleshooting.md#mycnetjobattemptsfail
      - alert: MycnetQueueWithoutWorker
        expr: |
          sum by (queue) (mycnet_queue_jobs{state="waiting"}) > 0
            and on (queue) mycnet_queue_workers == 0
            unless on (queue) mycnet_queue_paused == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} jobs of {{ $labels.queue }} wait, and no node works on it; start one that calls node.work() for it."
          runbook: docs/operations/troubleshooting.md#mycnetqueuewithoutworker
      - alert: MycnetJobsWait
        expr: |
          max by (queue) (mycnet_queue_oldest_waiting_seconds) > 15 * 60
            and on (queue) mycnet_queue_workers > 0
            unless on (queue) mycnet_queue_paused == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A job of {{ $labels.queue }} has waited {{ $value | humanizeDuration }}; see `mycnet queues list {{ $labels.queue }} running`, and add workers or raise its limits."
          runbook: docs/operations/troubleshooting.md#mycnetjobswait
      - alert: MycnetRunsFailed
        expr: |
          sum by (workflow) (increase(mycnet_workflow_finished_total{state="failed"}[15m])) > 0
            or sum by (workflow) (mycnet_workflow_finished_total{state="failed"} unless mycnet_workflow_finished_total{state="failed"} offset 15m) > 0
        labels: { severity: warning }
        annotations:
          summary: "Runs of {{ $labels.workflow }} have failed in the last 15 minutes; see `mycnet workflows list {{ $labels.workflow }} failed`."
          runbook: docs/operations/troubleshooting.md#mycnetrunsfailed
      - alert: MycnetStepsFail
        expr: |
          sum by (workflow) (rate(mycnet_workflow_attempts_total{outcome="failed"}[10m]))
            > sum by (workflow) (rate(mycnet_workflow_attempts_total{outcome="completed"}[10m]))
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Most step attempts of {{ $labels.workflow }} fail; `mycnet workflows list {{ $labels.workflow }} waiting` has the runs that wait for a retry, and `mycnet workflows show {{ $labels.workflow }} <id>` their errors."
          runbook: docs/operations/troubleshooting.md#mycnetstepsfail
      - alert: MycnetRunsStuck
        # A run that sleeps or waits for a signal is neither.
        expr: sum by (workflow, state) (mycnet_workflow_runs{state=~"stuck|blocked"}) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} runs of {{ $labels.workflow }} are {{ $labels.state }}; see `mycnet workflows list {{ $labels.workflow }} {{ $labels.state }}`."
          runbook: docs/operations/troubleshooting.md#mycnetrunsstuck
      - alert: MycnetCronJobFails
        # Every node with the job reports the same number. Backups have their own alert.
        expr: max by (cron_job) (mycnet_cron_consecutive_failures{cron_job!="mycnet.backups"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The last {{ $value }} runs of {{ $labels.cron_job }} failed; `mycnet cron '{{ $labels.cron_job }}'` has the errors, and `mycnet cron run '{{ $labels.cron_job }}'` tries again."
          runbook: docs/operations/troubleshooting.md#mycnetcronjobfails
      - alert: MycnetCronJobOffSchedule
        expr: max by (cron_job, reason) (mycnet_job_problem) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.cron_job }} is off schedule ({{ $labels.reason }}); `mycnet logs --level warn` on a node with the job has the remedy."
          runbook: docs/operations/troubleshooting.md#mycnetcronjoboffschedule
      - alert: MycnetTimersFail
        expr: |
          sum by (type) (rate(mycnet_sessions_timers_failed_total[10m]))
            > 0.05 * sum by (type) (rate(mycnet_sessions_timers_fired_total[10m]))
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Timers of {{ $labels.type }} keep failing; `mycnet sessions timers {{ $labels.type }}` lists them, and `mycnet logs --level warn` has the errors."
          runbook: docs/operations/troubleshooting.md#mycnettimersfail
      - alert: MycnetTimersStopped
        expr: |
          sum by (type) (increase(mycnet_sessions_timers_stopped_total[15m])) > 0
            or sum by (type) (mycnet_sessions_timers_stopped_total unless mycnet_sessions_timers_stopped_total offset 15m) > 0
        labels: { severity: warning }
        annotations:
          summary: "Timers of {{ $labels.type }} have used up their attempts in the last 15 minutes; `mycnet logs --level error` has the keys and errors."
          runbook: docs/operations/troubleshooting.md#mycnettimersstopped
      - alert: MycnetTimersLate
        expr: max by (type) (mycnet_sessions_timer_lag_seconds) > 5 * 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A timer of {{ $labels.type }} is {{ $value | humanizeDuration }} late; see `mycnet sessions timers {{ $labels.type }}`. After a paused restore, run `mycnet restore --unpause`."
          runbook: docs/operations/troubleshooting.md#mycnettimerslate
      - alert: MycnetMessageHandlersFail
        # Guaranteed messages are retried, and then fire MycnetDeadLetters.
        expr: |
          rate(mycnet_communication_messages_failed_total[5m]) > 0
            or rate(mycnet_communication_requests_failed_total[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Message handlers keep failing on {{ $labels.node_id }}; `mycnet logs --level error` on it has their names and errors."
          runbook: docs/operations/troubleshooting.md#mycnetmessagehandlersfail
      - alert: MycnetTopicHandlersFail
        expr: |
          rate(mycnet_communication_topic_handler_errors_total[5m]) > 0
            or rate(mycnet_communication_topic_values_invalid_total[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Subscriptions on {{ $labels.node_id }} keep failing, or get values of another schema; `mycnet logs --level warn` on it names the topics."
          runbook: docs/operations/troubleshooting.md#mycnettopichandlersfail
      - alert: MycnetTopicValuesDropped
        expr: |
          rate(mycnet_communication_topic_values_dropped_total[5m])
            > 0.05 * rate(mycnet_communication_topic_values_delivered_total[5m])
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A subscription on {{ $labels.node_id }} is too slow, and drops values; `mycnet logs --level warn` names its topic. Make its handler faster, or publish less."
          runbook: docs/operations/troubleshooting.md#mycnettopicvaluesdropped
      - alert: MycnetTopicValuesLost
        # A subscriber that restarts loses some values too, but not for this long.
        expr: |
          rate(mycnet_communication_topic_values_lost_total[5m])
            > 0.05 * rate(mycnet_communication_topic_values_sent_total[5m])
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Values that {{ $labels.node_id }} publishes do not reach a subscribed node; look for a slow or unreachable one in `mycnet status`."
          runbook: docs/operations/troubleshooting.md#mycnettopicvalueslost
      - alert: MycnetFeedFails
        expr: sum by (type, consumer) (rate(mycnet_sessions_consumer_failures_total[5m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The consumer {{ $labels.consumer }} of {{ $labels.type }} keeps failing; see `mycnet sessions consumers {{ $labels.type }}`."
          runbook: docs/operations/troubleshooting.md#mycnetfeedfails
      - alert: MycnetFeedLags
        expr: max by (type, consumer) (mycnet_sessions_consumer_lag_seconds) > 5 * 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The consumer {{ $labels.consumer }} of {{ $labels.type }} is {{ $value | humanizeDuration }} behind; `mycnet sessions consumers {{ $labels.type }}` shows which node ran it last."
          runbook: docs/operations/troubleshooting.md#mycnetfeedlags
