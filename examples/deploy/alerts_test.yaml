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
