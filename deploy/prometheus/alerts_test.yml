# Tests of alerts.yml: promtool test rules alerts_test.yml, or `make test-all PART=monitoring`. Each shows when its alert does not fire yet, and when it does.
# The job staging has a database of the same name, and is healthy.
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - name: nothing is scraped
    interval: 15s
    input_series:
      - {series: 'up{job="node",instance="a"}', values: 1x20}
    promql_expr_test:
      - {eval_time: 1m, expr: 'count by (job) (ALERTS{alertname="WalferryDown",alertstate="firing"})', exp_samples: []}
      - {eval_time: 3m, expr: 'count by (job) (ALERTS{alertname="WalferryDown",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}

  - name: a deployment has never started
    interval: 15s
    input_series:
      - {series: 'up{job="walferry",instance="a"}', values: 0x20}
      - {series: 'up{job="walferry-staging",instance="a"}', values: 0x20}
      - {series: 'up{job="walferry-staging",instance="b"}', values: 1x20}
      - {series: 'walferry_build_info{job="walferry-staging",instance="b"}', values: 1x20}
    promql_expr_test:
      - {eval_time: 1m, expr: 'count by (job) (ALERTS{alertname="WalferryDown",alertstate="firing"})', exp_samples: []}
      - {eval_time: 3m, expr: 'count by (job) (ALERTS{alertname="WalferryDown",alertstate="firing"})', exp_samples: [{labels: '{job="walferry"}', value: 1}]}

  - name: the processes of a database end
    interval: 15s
    input_series:
      - {series: 'walferry_state{job="prod",instance="a",database="shop",state="streaming"}', values: 1x8 stale}
      - {series: 'walferry_state{job="staging",instance="a",database="shop",state="streaming"}', values: 1x400}
    promql_expr_test:
      - {eval_time: 2m, expr: 'count by (job) (ALERTS{alertname="WalferryDatabaseGone",alertstate="firing"})', exp_samples: []}
      - {eval_time: 3m30s, expr: 'count by (job) (ALERTS{alertname="WalferryDatabaseGone",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}
      - {eval_time: 90m, expr: 'count by (job) (ALERTS{alertname="WalferryDatabaseGone",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}

  - name: one instance replaces another
    interval: 15s
    input_series:
      - {series: 'walferry_state{job="prod",instance="a",database="shop",state="streaming"}', values: 1x8 stale}
      - {series: 'walferry_state{job="prod",instance="b",database="shop",state="streaming"}', values: _x10 1x30}
    promql_expr_test:
      - {eval_time: 3m30s, expr: 'count by (job) (ALERTS{alertname="WalferryDatabaseGone",alertstate="firing"})', exp_samples: []}
      - {eval_time: 8m, expr: 'count by (job) (ALERTS{alertname="WalferryDatabaseGone",alertstate="firing"})', exp_samples: []}

  - name: a standby ends
    interval: 15s
    input_series:
      - {series: 'up{job="prod",instance="a"}', values: 1x4 0x60}
      - {series: 'walferry_build_info{job="prod",instance="a"}', values: 1x4 stale}
      - {series: 'up{job="node",instance="a"}', values: 0x60}
    promql_expr_test:
      - {eval_time: 10m, expr: 'count by (job) (ALERTS{alertname="WalferryInstanceDown",alertstate="firing"})', exp_samples: []}
      - {eval_time: 12m, expr: 'count by (job) (ALERTS{alertname="WalferryInstanceDown",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}

  - name: a halt pages at once
    interval: 15s
    input_series:
      - {series: 'walferry_state{job="prod",instance="a",database="shop",state="failed"}', values: 0x4 1x8 0x4}
      - {series: 'walferry_state{job="staging",instance="a",database="shop",state="failed"}', values: 0x16}
    promql_expr_test:
      - {eval_time: 1m, expr: 'count by (job) (ALERTS{alertname="WalferryHalted",alertstate="firing"})', exp_samples: []}
      - {eval_time: 1m15s, expr: 'count by (job) (ALERTS{alertname="WalferryHalted",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}
      - {eval_time: 4m, expr: 'count by (job) (ALERTS{alertname="WalferryHalted",alertstate="firing"})', exp_samples: []}

  - name: a stall names its sides
    interval: 15s
    input_series:
      - {series: 'walferry_stalled{job="prod",instance="a",database="shop",side="old_walsender"}', values: 0x4 1x20}
      - {series: 'walferry_stalled{job="prod",instance="b",database="shop",side="other_instance"}', values: 0x4 1x20}
      - {series: 'walferry_stalled{job="prod",instance="a",database="shop",side="broker"}', values: 0x24}
      - {series: 'walferry_stalled{job="staging",instance="a",database="shop",side="broker"}', values: 0x24}
    promql_expr_test:
      - {eval_time: 1m30s, expr: 'count by (job) (ALERTS{alertname="WalferryStalled",alertstate="firing"})', exp_samples: []}
      - {eval_time: 2m, expr: 'count by (job) (ALERTS{alertname="WalferryStalled",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}
    alert_rule_test:
      - eval_time: 2m
        alertname: WalferryStalled
        exp_alerts:
          - exp_labels: {severity: page, job: prod, database: shop}
            exp_annotations:
              summary: "shop: events wait, and nothing moves"
              description: "The side that stalls: old_walsender other_instance."
              runbook: "`walferry status` says what walferry is waiting for, and what to do. Nothing is lost meanwhile."
              runbook_url: https://github.com/walferry/walferry/blob/main/docs/runbooks.md#walferrystalled

  - name: a halt does not page twice
    interval: 15s
    input_series:
      - {series: 'walferry_stalled{job="prod",instance="a",database="shop",side="bridge"}', values: 1x20}
      - {series: 'walferry_state{job="prod",instance="a",database="shop",state="failed"}', values: 1x20}
    promql_expr_test:
      - {eval_time: 4m, expr: 'count by (job) (ALERTS{alertname="WalferryStalled",alertstate="firing"})', exp_samples: []}

  - name: the broker does not take an event
    interval: 15s
    input_series:
      - {series: 'walferry_state{job="prod",instance="a",database="shop",state="blocked"}', values: 0x4 1x20}
    promql_expr_test:
      - {eval_time: 2m, expr: 'count by (job) (ALERTS{alertname="WalferryBlocked",alertstate="firing"})', exp_samples: []}
      - {eval_time: 2m30s, expr: 'count by (job) (ALERTS{alertname="WalferryBlocked",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}

  - name: no instance can see
    interval: 15s
    input_series:
      - {series: 'walferry_progress{job="prod",instance="a",database="shop",verdict="unknown"}', values: 1x60}
      - {series: 'walferry_progress{job="prod",instance="b",database="shop",verdict="unknown"}', values: 0x20 1x40}
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (job) (ALERTS{alertname="WalferryBlind",alertstate="firing"})', exp_samples: []}
      - {eval_time: 11m, expr: 'count by (job) (ALERTS{alertname="WalferryBlind",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}

  - name: only staging streams
    interval: 15s
    input_series:
      - {series: 'walferry_state{job="prod",instance="a",database="shop",state="streaming"}', values: 0x40}
      - {series: 'walferry_state{job="staging",instance="a",database="shop",state="streaming"}', values: 1x400}
    promql_expr_test:
      - {eval_time: 4m, expr: 'count by (job) (ALERTS{alertname="WalferryNotReady",alertstate="firing"})', exp_samples: []}
      - {eval_time: 6m, expr: 'count by (job) (ALERTS{alertname="WalferryNotReady",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}

  - name: a pause and a standby are no outage
    interval: 15s
    input_series:
      - {series: 'walferry_state{job="prod",instance="a",database="shop",state="streaming"}', values: 0x40}
      - {series: 'walferry_state{job="prod",instance="a",database="shop",state="paused"}', values: 1x40}
      - {series: 'walferry_state{job="staging",instance="a",database="shop",state="streaming"}', values: 1x400}
      - {series: 'walferry_state{job="staging",instance="b",database="shop",state="streaming"}', values: 0x40}
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (job) (ALERTS{alertname="WalferryNotReady",alertstate="firing"})', exp_samples: []}

  - name: a pause is forgotten
    interval: 1m
    input_series:
      - {series: 'walferry_state{job="prod",instance="a",database="shop",state="paused"}', values: 1x70}
    promql_expr_test:
      - {eval_time: 59m, expr: 'count by (job) (ALERTS{alertname="WalferryPaused",alertstate="firing"})', exp_samples: []}
      - {eval_time: 61m, expr: 'count by (job) (ALERTS{alertname="WalferryPaused",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}

  - name: the slot is at 89 %
    interval: 15s
    input_series:
      - {series: 'walferry_slot_limit_bytes{job="prod",instance="a",database="shop"}', values: 512x20}
      - {series: 'walferry_slot_room_bytes{job="prod",instance="a",database="shop"}', values: 200x4 57x8}
    promql_expr_test:
      - {eval_time: 1m, expr: 'count by (job) (ALERTS{alertname="WalferrySlotFilling",alertstate="firing"})', exp_samples: []}
      - {eval_time: 1m15s, expr: 'count by (job) (ALERTS{alertname="WalferrySlotFilling",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}

  - name: the slot fills fast
    interval: 15s
    input_series:
      - {series: 'walferry_slot_limit_bytes{job="prod",instance="a",database="shop"}', values: 512x20}
      - {series: 'walferry_slot_room_bytes{job="prod",instance="a",database="shop"}', values: 400x4 200x8}
      - {series: 'walferry_slot_room_seconds{job="prod",instance="a",database="shop"}', values: 600x12}
    promql_expr_test:
      - {eval_time: 1m, expr: 'count by (job) (ALERTS{alertname="WalferrySlotFilling",alertstate="firing"})', exp_samples: []}
      - {eval_time: 1m15s, expr: 'count by (job) (ALERTS{alertname="WalferrySlotFilling",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}

  - name: the slot is unreserved
    interval: 15s
    input_series:
      - {series: 'walferry_slot_wal_status{job="prod",instance="a",database="shop",status="unreserved"}', values: 0x4 1x8}
    promql_expr_test:
      - {eval_time: 1m, expr: 'count by (job) (ALERTS{alertname="WalferrySlotFilling",alertstate="firing"})', exp_samples: []}
      - {eval_time: 1m15s, expr: 'count by (job) (ALERTS{alertname="WalferrySlotFilling",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}

  - name: a transaction takes half of the room
    interval: 15s
    input_series:
      - {series: 'walferry_slot_limit_bytes{job="prod",instance="a",database="shop"}', values: 512x20}
      - {series: 'walferry_slot_room_bytes{job="prod",instance="a",database="shop"}', values: 400x4 200x8}
      - {series: 'walferry_slot_held_back_seconds{job="prod",instance="a",database="shop"}', values: 60+15x12}
    promql_expr_test:
      - {eval_time: 1m, expr: 'count by (job) (ALERTS{alertname="WalferrySlotHeldBack",alertstate="firing"})', exp_samples: []}
      - {eval_time: 1m15s, expr: 'count by (job) (ALERTS{alertname="WalferrySlotHeldBack",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}

  - name: a transaction lasts an hour, without a limit
    interval: 15s
    input_series:
      - {series: 'walferry_slot_held_back_seconds{job="prod",instance="a",database="shop"}', values: 3500+15x12}
    promql_expr_test:
      - {eval_time: 1m, expr: 'count by (job) (ALERTS{alertname="WalferrySlotHeldBack",alertstate="firing"})', exp_samples: []}
      - {eval_time: 2m, expr: 'count by (job) (ALERTS{alertname="WalferrySlotHeldBack",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}

  - name: events are late
    interval: 1m
    input_series:
      - {series: 'walferry_seconds_behind{job="prod",instance="a",database="shop"}', values: 0+60x20}
    promql_expr_test:
      - {eval_time: 10m, expr: 'count by (job) (ALERTS{alertname="WalferryLagging",alertstate="firing"})', exp_samples: []}
      - {eval_time: 12m, expr: 'count by (job) (ALERTS{alertname="WalferryLagging",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}

  - name: WAL is not confirmed, and staging is paused
    interval: 1m
    input_series:
      - {series: 'walferry_slot_confirmed_lag_bytes{job="prod",instance="a",database="shop"}', values: 1e8x20}
      - {series: 'walferry_slot_confirmed_lag_bytes{job="prod",instance="b",database="shop"}', values: 1e8x20}
      - {series: 'walferry_slot_confirmed_lag_bytes{job="staging",instance="a",database="shop"}', values: 1e8x20}
      - {series: 'walferry_state{job="staging",instance="a",database="shop",state="paused"}', values: 1x20}
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (job) (ALERTS{alertname="WalferryNotDelivering",alertstate="firing"})', exp_samples: []}
      - {eval_time: 11m, expr: 'count by (job) (ALERTS{alertname="WalferryNotDelivering",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}

  - name: the slot for replays is lost
    interval: 1m
    input_series:
      - {series: 'walferry_retention_slot_up{job="prod",instance="a",database="shop"}', values: 0x20}
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (job) (ALERTS{alertname="WalferryRetention",alertstate="firing"})', exp_samples: []}
      - {eval_time: 11m, expr: 'count by (job) (ALERTS{alertname="WalferryRetention",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}

  - name: a standby server is down
    interval: 1m
    input_series:
      - {series: 'walferry_waits_for_standby{job="prod",instance="a",database="shop"}', values: 1x5}
    promql_expr_test:
      - {eval_time: 1m, expr: 'count by (job) (ALERTS{alertname="WalferryWaitsForStandby",alertstate="firing"})', exp_samples: []}
      - {eval_time: 3m, expr: 'count by (job) (ALERTS{alertname="WalferryWaitsForStandby",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}

  - name: walferry is taken for a standby
    interval: 1m
    input_series:
      - {series: 'walferry_synchronous_standby{job="prod",instance="a",database="shop"}', values: 1x5}
    promql_expr_test:
      - {eval_time: 1m, expr: 'count by (job) (ALERTS{alertname="WalferrySynchronousStandby",alertstate="firing"})', exp_samples: []}
      - {eval_time: 3m, expr: 'count by (job) (ALERTS{alertname="WalferrySynchronousStandby",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}

  - name: only staging gets acknowledgements
    interval: 1m
    input_series:
      - {series: 'walferry_inflight_events{job="prod",instance="a",database="shop"}', values: 3x10}
      - {series: 'walferry_events_published_total{job="prod",instance="a",database="shop"}', values: 9x10}
      - {series: 'walferry_inflight_events{job="staging",instance="a",database="shop"}', values: 3x10}
      - {series: 'walferry_events_published_total{job="staging",instance="a",database="shop"}', values: 0+9x10}
    promql_expr_test:
      - {eval_time: 4m, expr: 'count by (job) (ALERTS{alertname="WalferryStuck",alertstate="firing"})', exp_samples: []}
      - {eval_time: 7m, expr: 'count by (job) (ALERTS{alertname="WalferryStuck",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}

  - name: the slot keeps much WAL
    interval: 1m
    input_series:
      - {series: 'walferry_slot_restart_lag_bytes{job="prod",instance="a",database="shop"}', values: 2e10x20}
      - {series: 'walferry_slot_restart_lag_bytes{job="prod",instance="b",database="shop"}', values: 2e10x20}
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (job) (ALERTS{alertname="WalferrySlotKeepsWAL",alertstate="firing"})', exp_samples: []}
      - {eval_time: 11m, expr: 'count by (job) (ALERTS{alertname="WalferrySlotKeepsWAL",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}

  - name: the slot keeps more than max_wal_size
    interval: 1m
    input_series:
      - {series: 'walferry_slot_wal_status{job="prod",instance="a",database="shop",status="extended"}', values: 1x10}
    promql_expr_test:
      - {eval_time: 4m, expr: 'count by (job) (ALERTS{alertname="WalferrySlotAtRisk",alertstate="firing"})', exp_samples: []}
      - {eval_time: 6m, expr: 'count by (job) (ALERTS{alertname="WalferrySlotAtRisk",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}

  - name: a lost slot is scraped once, and recovered after an hour
    interval: 15s
    input_series:
      - {series: 'walferry_state{job="prod",instance="a",database="shop",state="slot_lost"}', values: 0x4 1 stale}
      - {series: 'walferry_state{job="prod",instance="a",database="shop",state="streaming"}', values: 1x4 0 stale}
      - {series: 'walferry_state{job="prod",instance="b",database="shop",state="streaming"}', values: _x240 1x40 stale}
      - {series: 'walferry_state{job="staging",instance="a",database="shop",state="streaming"}', values: 1x400}
    promql_expr_test:
      - {eval_time: 1m, expr: 'count by (job) (ALERTS{alertname="WalferrySlotLost",alertstate="firing"})', exp_samples: []}
      - {eval_time: 1m15s, expr: 'count by (job) (ALERTS{alertname="WalferrySlotLost",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}
      - {eval_time: 55m, expr: 'count by (job) (ALERTS{alertname="WalferrySlotLost",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}
      - {eval_time: 61m, expr: 'count by (job) (ALERTS{alertname="WalferrySlotLost",alertstate="firing"})', exp_samples: []}
      - {eval_time: 80m, expr: 'count by (job) (ALERTS{alertname="WalferrySlotLost",alertstate="firing"})', exp_samples: []}

  - name: a gap
    interval: 15s
    input_series:
      - {series: 'walferry_state{job="prod",instance="a",database="shop",state="gap"}', values: 0x4 1 stale}
      - {series: 'walferry_state{job="prod",instance="a",database="shop",state="streaming"}', values: 1x4 0 stale}
    promql_expr_test:
      - {eval_time: 1m, expr: 'count by (job) (ALERTS{alertname="WalferrySlotLost",alertstate="firing"})', exp_samples: []}
      - {eval_time: 20m, expr: 'count by (job) (ALERTS{alertname="WalferrySlotLost",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}

  - name: a recovery succeeds, and then the instance is stopped
    interval: 15s
    input_series:
      - {series: 'walferry_state{job="prod",instance="a",database="shop",state="gap"}', values: 1x12 0x4 stale}
      - {series: 'walferry_state{job="prod",instance="a",database="shop",state="streaming"}', values: 0x12 1x4 stale}
      - {series: 'walferry_recovery_enabled{job="prod",instance="a",database="shop"}', values: 1x17 stale}
      - {series: 'walferry_recovery_timestamp_seconds{job="prod",instance="a",database="shop"}', values: _x13 190x4 stale}
    promql_expr_test:
      - {eval_time: 3m, expr: 'count by (job) (ALERTS{alertname="WalferrySlotLost",alertstate="firing"})', exp_samples: []}
      - {eval_time: 6m, expr: 'count by (job) (ALERTS{alertname="WalferrySlotLost",alertstate="firing"})', exp_samples: []}
      - {eval_time: 3m, expr: 'count by (job) (ALERTS{alertname="WalferryRecovered",alertstate="firing"})', exp_samples: []}
      - {eval_time: 23h, expr: 'count by (job) (ALERTS{alertname="WalferryRecovered",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}
      - {eval_time: 24h4m, expr: 'count by (job) (ALERTS{alertname="WalferryRecovered",alertstate="firing"})', exp_samples: []}

  - name: a recovery gives up
    interval: 15s
    input_series:
      - {series: 'walferry_state{job="prod",instance="a",database="shop",state="gap"}', values: 0x4 1x4 stale}
      - {series: 'walferry_state{job="prod",instance="a",database="shop",state="streaming"}', values: 1x4 0x4 stale}
      - {series: 'walferry_recovery_enabled{job="prod",instance="a",database="shop"}', values: 1x8 0 stale}
    promql_expr_test:
      - {eval_time: 2m, expr: 'count by (job) (ALERTS{alertname="WalferrySlotLost",alertstate="firing"})', exp_samples: []}
      - {eval_time: 2m15s, expr: 'count by (job) (ALERTS{alertname="WalferrySlotLost",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}
      - {eval_time: 20m, expr: 'count by (job) (ALERTS{alertname="WalferrySlotLost",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}

  - name: a recovery takes long
    interval: 15s
    input_series:
      - {series: 'walferry_state{job="prod",instance="a",database="shop",state="gap"}', values: 0x4 1x40 0x4}
      - {series: 'walferry_state{job="prod",instance="a",database="shop",state="streaming"}', values: 1x4 0x40 1x4}
      - {series: 'walferry_recovery_enabled{job="prod",instance="a",database="shop"}', values: 1x50}
    promql_expr_test:
      - {eval_time: 5m45s, expr: 'count by (job) (ALERTS{alertname="WalferrySlotLost",alertstate="firing"})', exp_samples: []}
      - {eval_time: 6m30s, expr: 'count by (job) (ALERTS{alertname="WalferrySlotLost",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}
      - {eval_time: 12m, expr: 'count by (job) (ALERTS{alertname="WalferrySlotLost",alertstate="firing"})', exp_samples: []}

  - name: a pause keeps a lost slot from being recovered
    interval: 15s
    input_series:
      - {series: 'walferry_slot_wal_status{job="prod",instance="a",database="shop",status="lost"}', values: 0x4 1x40}
      - {series: 'walferry_recovery_enabled{job="prod",instance="a",database="shop"}', values: 1x45}
    promql_expr_test:
      - {eval_time: 5m45s, expr: 'count by (job) (ALERTS{alertname="WalferrySlotLost",alertstate="firing"})', exp_samples: []}
      - {eval_time: 6m30s, expr: 'count by (job) (ALERTS{alertname="WalferrySlotLost",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}

  - name: a promotion has lost events, and the instance restarts
    interval: 15s
    input_series:
      - {series: 'walferry_lost_wal_ranges{job="prod",instance="a",database="shop"}', values: 0x4 1x4 stale _x3 1x4 0x4}
    promql_expr_test:
      - {eval_time: 1m, expr: 'count by (job) (ALERTS{alertname="WalferryPromotionLostEvents",alertstate="firing"})', exp_samples: []}
      - {eval_time: 3m, expr: 'count by (job) (ALERTS{alertname="WalferryPromotionLostEvents",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}
      - {eval_time: 5m, expr: 'count by (job) (ALERTS{alertname="WalferryPromotionLostEvents",alertstate="firing"})', exp_samples: []}

  - name: a dead letter is open
    interval: 15s
    input_series:
      - {series: 'walferry_dead_letters_open{job="prod",instance="a",database="shop"}', values: 0x4 1x4 0x4}
    promql_expr_test:
      - {eval_time: 1m, expr: 'count by (job) (ALERTS{alertname="WalferryDeadLetters",alertstate="firing"})', exp_samples: []}
      - {eval_time: 1m15s, expr: 'count by (job) (ALERTS{alertname="WalferryDeadLetters",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}
      - {eval_time: 3m, expr: 'count by (job) (ALERTS{alertname="WalferryDeadLetters",alertstate="firing"})', exp_samples: []}

  - name: the audit finds rows, or does not run, and pruning fails
    interval: 1m
    input_series:
      - {series: 'walferry_audit_unsent_rows{job="prod",instance="a",database="shop"}', values: 0x4 2x4 0x4}
      - {series: 'walferry_audit_tables_not_audited{job="blind",instance="a",database="shop"}', values: 1x500}
      - {series: 'walferry_audit_timestamp_seconds{job="stuck",instance="a",database="shop"}', values: 0x500}
      - {series: 'walferry_audit_timestamp_seconds{job="healthy",instance="a",database="shop"}', values: 0+60x500}
      - {series: 'walferry_prune_failed{job="prod",instance="a",database="shop"}', values: 1x500}
      - {series: 'walferry_prune_failed{job="once",instance="a",database="shop"}', values: 1x60 0x440}
      - {series: 'walferry_prune_kept_rows{job="prod",instance="a",database="shop",reason="unproven"}', values: 20x500}
      - {series: 'walferry_prune_kept_rows{job="once",instance="a",database="shop",reason="not_passed"}', values: 3x60 0x440}
    promql_expr_test:
      - {eval_time: 3m, expr: 'count(ALERTS{alertname="WalferryUnsentRows",alertstate="firing"})', exp_samples: []}
      - {eval_time: 6m, expr: 'count(ALERTS{alertname="WalferryUnsentRows",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
      - {eval_time: 12m, expr: 'count(ALERTS{alertname="WalferryUnsentRows",alertstate="firing"})', exp_samples: []}
      - {eval_time: 30m, expr: 'count(ALERTS{alertname="WalferryNotAudited",alertstate="firing"})', exp_samples: []}
      - {eval_time: 2h, expr: 'count(ALERTS{alertname="WalferryNotAudited",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
      - {eval_time: 8h, expr: 'count(ALERTS{alertname="WalferryNotAudited",alertstate="firing"})', exp_samples: [{labels: '{}', value: 2}]}
      - {eval_time: 2h, expr: 'count(ALERTS{alertname="WalferryPruneFails",alertstate="firing"})', exp_samples: []}
      - {eval_time: 4h, expr: 'count(ALERTS{alertname="WalferryPruneFails",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}
      - {eval_time: 2h, expr: 'count(ALERTS{alertname="WalferryOldRowsRemain",alertstate="firing"})', exp_samples: []}
      - {eval_time: 4h, expr: 'count(ALERTS{alertname="WalferryOldRowsRemain",alertstate="firing"})', exp_samples: [{labels: '{}', value: 1}]}

  - name: dead letters before the first scrape
    interval: 15s
    input_series:
      - {series: 'walferry_dead_letters_total{job="prod",instance="a",database="shop"}', values: _x4 3x60}
    promql_expr_test:
      - {eval_time: 30s, expr: 'count by (job) (ALERTS{alertname="WalferryDeadLetters",alertstate="firing"})', exp_samples: []}
      - {eval_time: 1m15s, expr: 'count by (job) (ALERTS{alertname="WalferryDeadLetters",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}
      - {eval_time: 15m, expr: 'count by (job) (ALERTS{alertname="WalferryDeadLetters",alertstate="firing"})', exp_samples: []}

  - name: rows or messages are ignored, before the first scrape or after hours
    interval: 1m
    input_series:
      - {series: 'walferry_rows_ignored_total{job="rows",instance="a",database="shop"}', values: 2x130 3x70}
      - {series: 'walferry_messages_ignored_total{job="messages",instance="a",database="shop"}', values: 2x130 3x70}
      - {series: 'walferry_messages_ignored_total{job="healthy",instance="a",database="shop"}', values: 0x200}
    promql_expr_test:
      - {eval_time: 1m, expr: 'count(ALERTS{alertname="WalferryIgnoresEvents",alertstate="firing"})', exp_samples: [{labels: '{}', value: 2}]}
      - {eval_time: 2h, expr: 'count(ALERTS{alertname="WalferryIgnoresEvents",alertstate="firing"})', exp_samples: []}
      - {eval_time: 2h15m, expr: 'count(ALERTS{alertname="WalferryIgnoresEvents",alertstate="firing"})', exp_samples: [{labels: '{}', value: 2}]}
      - {eval_time: 3h15m, expr: 'count(ALERTS{alertname="WalferryIgnoresEvents",alertstate="firing"})', exp_samples: []}

  - name: another relay, before the first scrape or after hours
    interval: 1m
    input_series:
      - {series: 'walferry_rows_changed_by_others_total{job="prod",instance="a",database="shop"}', values: 2x130 3x70}
      - {series: 'walferry_rows_changed_by_others_total{job="healthy",instance="a",database="shop"}', values: 0x200}
    promql_expr_test:
      - {eval_time: 1m, expr: 'count by (job) (ALERTS{alertname="WalferryOtherRelay",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}
      - {eval_time: 2h, expr: 'count by (job) (ALERTS{alertname="WalferryOtherRelay",alertstate="firing"})', exp_samples: []}
      - {eval_time: 2h15m, expr: 'count by (job) (ALERTS{alertname="WalferryOtherRelay",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}
      - {eval_time: 3h15m, expr: 'count by (job) (ALERTS{alertname="WalferryOtherRelay",alertstate="firing"})', exp_samples: []}

  - name: the publication cannot be checked
    interval: 1m
    input_series:
      - {series: 'walferry_checks_overdue{job="prod",instance="a",database="shop"}', values: 1x10}
    promql_expr_test:
      - {eval_time: 4m, expr: 'count by (job) (ALERTS{alertname="WalferryChecksOverdue",alertstate="firing"})', exp_samples: []}
      - {eval_time: 6m, expr: 'count by (job) (ALERTS{alertname="WalferryChecksOverdue",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}

  - name: the broker loses records
    interval: 15s
    input_series:
      - {series: 'walferry_lost_offsets_total{job="prod",instance="a",database="shop"}', values: 0x4 7x8}
    promql_expr_test:
      - {eval_time: 1m, expr: 'count by (job) (ALERTS{alertname="WalferryKafkaLostEvents",alertstate="firing"})', exp_samples: []}
      - {eval_time: 1m15s, expr: 'count by (job) (ALERTS{alertname="WalferryKafkaLostEvents",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}

  - name: one standby server stays unsafe across a takeover, and another gets its copy
    interval: 1m
    input_series:
      - {series: 'walferry_failover_unsafe{job="prod",instance="a",database="shop",server="db1:5432"}', values: 1x8 stale}
      - {series: 'walferry_failover_unsafe{job="prod",instance="b",database="shop",server="db1:5432"}', values: _x10 1x10 0x5}
      - {series: 'walferry_failover_unsafe{job="prod",instance="a",database="shop",server="db2:5432"}', values: 1x5 0x2 stale}
    promql_expr_test:
      - {eval_time: 14m, expr: 'count by (server) (ALERTS{alertname="WalferryFailoverUnsafe",alertstate="firing"})', exp_samples: []}
      - {eval_time: 16m, expr: 'count by (server) (ALERTS{alertname="WalferryFailoverUnsafe",alertstate="firing"})', exp_samples: [{labels: '{server="db1:5432"}', value: 1}]}
      - {eval_time: 23m, expr: 'count by (server) (ALERTS{alertname="WalferryFailoverUnsafe",alertstate="firing"})', exp_samples: []}

  - name: one look overlaps a switchover, and later an old primary stays for five minutes
    interval: 15s
    input_series:
      - {series: 'walferry_two_primaries{job="prod",instance="a",database="shop"}', values: 0x3 1x4 0x10 1x19 0x8}
    promql_expr_test:
      - {eval_time: 4m, expr: 'count by (job) (present_over_time(ALERTS{alertname="WalferryTwoPrimaries",alertstate="firing"}[4m]))', exp_samples: []}
      - {eval_time: 7m, expr: 'count by (job) (ALERTS{alertname="WalferryTwoPrimaries",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}
      - {eval_time: 11m, expr: 'count by (job) (ALERTS{alertname="WalferryTwoPrimaries"})', exp_samples: []}

  - name: sessions fail again and again
    interval: 1m
    input_series:
      - {series: 'walferry_sessions_broken_total{job="prod",instance="a",database="shop",class="retry"}', values: 0+1x20}
      - {series: 'walferry_sessions_broken_total{job="restarted",instance="a",database="shop",class="retry"}', values: 0 1x20}
      - {series: 'walferry_session_restarts_total{job="restarted",instance="a",database="shop",class="retry"}', values: 0 9x20}
    promql_expr_test:
      - {eval_time: 3m, expr: 'count by (job) (ALERTS{alertname="WalferryRestarts",alertstate="firing"})', exp_samples: []}
      - {eval_time: 10m, expr: 'count by (job) (ALERTS{alertname="WalferryRestarts",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}

  - name: events are slow, but not in staging
    interval: 1m
    input_series:
      - {series: 'walferry_commit_to_ack_seconds_bucket{job="prod",instance="a",database="shop",le="4"}', values: 0x20}
      - {series: 'walferry_commit_to_ack_seconds_bucket{job="prod",instance="a",database="shop",le="8"}', values: 0+9x20}
      - {series: 'walferry_commit_to_ack_seconds_bucket{job="prod",instance="a",database="shop",le="+Inf"}', values: 0+9x20}
      - {series: 'walferry_commit_to_ack_seconds_bucket{job="staging",instance="a",database="shop",le="4"}', values: 0+9000x20}
      - {series: 'walferry_commit_to_ack_seconds_bucket{job="staging",instance="a",database="shop",le="8"}', values: 0+9000x20}
      - {series: 'walferry_commit_to_ack_seconds_bucket{job="staging",instance="a",database="shop",le="+Inf"}', values: 0+9000x20}
    promql_expr_test:
      - {eval_time: 9m, expr: 'count by (job) (ALERTS{alertname="WalferrySlowToPublish",alertstate="firing"})', exp_samples: []}
      - {eval_time: 13m, expr: 'count by (job) (ALERTS{alertname="WalferrySlowToPublish",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}

  - name: a reload is refused
    interval: 1m
    input_series:
      - {series: 'walferry_config_last_reload_successful{job="prod",instance="a"}', values: 1 0x10}
    promql_expr_test:
      - {eval_time: 5m, expr: 'count by (job) (ALERTS{alertname="WalferryReloadFailed",alertstate="firing"})', exp_samples: []}
      - {eval_time: 7m, expr: 'count by (job) (ALERTS{alertname="WalferryReloadFailed",alertstate="firing"})', exp_samples: [{labels: '{job="prod"}', value: 1}]}

  - name: a slot is left behind across a takeover, and another one moves now and then
    interval: 1m
    input_series:
      - {series: 'walferry_leftover_slot_bytes{job="prod",instance="a",database="shop",slot="partner"}', values: 100+100x30 stale}
      - {series: 'walferry_leftover_slot_bytes{job="prod",instance="b",database="shop",slot="partner"}', values: _x32 4000+100x40}
      - {series: 'walferry_leftover_slot_bytes{job="prod",instance="b",database="shop",slot="batch"}', values: 100x40 stale _x4 100x30}
    promql_expr_test:
      - {eval_time: 59m, expr: 'count by (slot) (ALERTS{alertname="WalferryLeftoverSlot",alertstate="firing"})', exp_samples: []}
      - {eval_time: 61m, expr: 'count by (slot) (ALERTS{alertname="WalferryLeftoverSlot",alertstate="firing"})', exp_samples: [{labels: '{slot="partner"}', value: 1}]}
