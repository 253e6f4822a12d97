# promtool test rules alerts_test.yaml
rule_files: [alerts.yaml]
tests:
  - name: no alert fires in 20 healthy minutes, and all fire in the faulty minutes that follow
    interval: 1m
    input_series:
      - series: up{job="mycnet"}
        values: 1x10 0 1x8 0x30 # A restart must not fire the alert.
      - series: mycnet_node_health
        values: 0x20 1x30
      - series: mycnet_writes_refused
        values: 0x10 1 0x8 1x30
      - series: mycnet_clock_offset_seconds
        values: 0.2x20 -600x30
      - series: mycnet_service_calls_total{service="shop"}
        values: 0+100x50
      - series: mycnet_service_errors_total{service="shop",code="application"}
        values: 0+50x50
      - series: mycnet_service_errors_total{service="shop",code="internal"}
        values: 0+1x20 30+10x30
      - series: mycnet_service_call_duration_seconds_bucket{service="shop",le="0.5"}
        values: 0+100x20 2090+90x30
      - series: mycnet_service_call_duration_seconds_bucket{service="shop",le="5"}
        values: 0+100x50
      - series: mycnet_service_call_duration_seconds_bucket{service="shop",le="+Inf"}
        values: 0+100x50
      - series: mycnet_gateway_requests_total{status="401"}
        values: 0+100x50
      - series: mycnet_gateway_requests_total{status="503"}
        values: 0x20 10+10x30
      - series: mycnet_communication_outbox_messages
        values: 200x20 300+100x30
      - series: mycnet_communication_dead_letters
        values: 0x20 1x30
      - series: mycnet_shards_unavailable{log="cart"}
        values: 0x10 4 0x8 2x30 # A failover must not fire the alert.
      - series: mycnet_shards_short_of_copies{log="cart"}
        values: 0x10 32x2 0x6 32x30 # A restart must not fire the alert.
      - series: mycnet_shards_under_replicated{log="cart"}
        values: 0x10 8x4 0x4 3x30
      - series: mycnet_backup_consecutive_failures
        values: 0x10 1x2 0x6 1x30 # A backup that succeeds on its retry must not fire the alert.
      - series: mycnet_backup_age_seconds
        values: 92000+60x50
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[20m])
        eval_time: 20m
        exp_samples: []
      - expr: count(count by (alertname) (ALERTS{alertstate="firing"}))
        eval_time: 50m
        exp_samples: [{ labels: "{}", value: 14 }]
  - name: work is healthy for 30 minutes with one restart, fails or waits for 30, and recovers
    interval: 1m
    input_series:
      - series: mycnet_client_calls_total{service="pdf"}
        values: 0+100x90
      - series: mycnet_client_errors_total{service="pdf",code="application"}
        values: 0+50x90
      - series: mycnet_client_errors_total{service="pdf",code="unavailable"}
        values: 0x10 50x19 100+50x29 1550x29 # The only server restarts.
      - series: mycnet_queue_completed_total{queue="mails"}
        values: 0+1x90
      - series: mycnet_queue_failed_attempts_total{queue="mails"}
        values: 0x10 5x19 15+10x29 305x29
      - series: mycnet_queue_failed_total{queue="mails"}
        values: 0x50 1x39
      - series: mycnet_queue_jobs{queue="reports",state="waiting"}
        values: 3x90
      - series: mycnet_queue_workers{queue="reports"}
        values: 1x10 0x1 1x16 0x30 1x29 # The only worker restarts.
      - series: mycnet_queue_jobs{queue="held",state="waiting"}
        values: 3x90
      - series: mycnet_queue_workers{queue="held"}
        values: 0x90
      - series: mycnet_queue_paused{queue="held"}
        values: 1x90
      - series: mycnet_queue_workers{queue="mails"}
        values: 1x90
      - series: mycnet_queue_oldest_waiting_seconds{queue="mails"}
        values: 1x10 120x1 1x16 1000x30 1x29
      - series: mycnet_workflow_finished_total{workflow="order",state="failed"}
        values: _x50 1x40 # It fails before its first scrape.
      - series: mycnet_workflow_attempts_total{workflow="order",outcome="completed"}
        values: 0+1x90
      - series: mycnet_workflow_attempts_total{workflow="order",outcome="failed"}
        values: 0x10 5x19 15+10x29 305x29
      - series: mycnet_workflow_runs{workflow="order",state="waiting"}
        values: 100x90
      - series: mycnet_workflow_runs{workflow="order",state="blocked"}
        values: 0x10 4x1 0x16 4x30 0x29
      - series: mycnet_cron_consecutive_failures{cron_job="tidy"}
        values: 0x10 1x1 0x16 3x30 0x29
      - series: mycnet_job_problem{cron_job="tidy",reason="blocked"}
        values: _x30 1x30 stale
      - series: mycnet_sessions_timers_fired_total{type="cart"}
        values: 0+10x90
      - series: mycnet_sessions_timers_failed_total{type="cart"}
        values: 0x10 5x19 15+10x29 305x29
      - series: mycnet_sessions_timers_stopped_total{type="cart"}
        values: 0x50 1x39
      - series: mycnet_sessions_timer_lag_seconds{type="cart"}
        values: 0x10 400x1 0x16 400x30 0x29
      - series: mycnet_communication_messages_failed_total
        values: 0x10 5x19 15+10x29 305x29
      - series: mycnet_communication_topic_handler_errors_total
        values: 0x10 5x19 15+10x29 305x29
      - series: mycnet_communication_topic_values_delivered_total
        values: 0+100x90
      - series: mycnet_communication_topic_values_dropped_total
        values: 0x10 5x19 15+10x29 305x29
      - series: mycnet_communication_topic_values_sent_total
        values: 0+100x90
      - series: mycnet_communication_topic_values_lost_total
        values: 0x10 5x19 15+10x29 305x29
      - series: mycnet_sessions_consumer_failures_total{type="cart",consumer="index"}
        values: 0x10 5x19 15+10x29 305x29
      - series: mycnet_sessions_consumer_lag_seconds{type="cart",consumer="index"}
        values: 0x10 400x1 0x16 400x30 0x29
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[30m])
        eval_time: 30m
        exp_samples: []
      - expr: count(count by (alertname) (ALERTS{alertstate="firing"}))
        eval_time: 58m
        exp_samples: [{ labels: "{}", value: 19 }]
      - expr: ALERTS
        eval_time: 80m
        exp_samples: []
