# For `promtool test rules`. There is one sample a minute. Each query counts the minutes in which an
# alert has fired, up to its eval_time.
rule_files: [../../../deploy/monitoring/alerts.yaml]
evaluation_interval: 1m
tests:
  - name: a stall fires after ten minutes, and ends with progress
    interval: 1m
    input_series:
      - series: 'chronik_group_waiting_position{job="c", instance="n1", group="g", topic="t", partition="0"}'
        values: 7x14 stale
      - series: 'chronik_group_lag{job="c", instance="n1", group="g", topic="t", partition="0"}'
        values: 5x40
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertname="ChronikGroupStalled"}[2h])) or vector(0)
        eval_time: 9m
        exp_samples: [{labels: '{}', value: 0}]
      - expr: sum(count_over_time(ALERTS{alertname="ChronikGroupStalled"}[2h])) or vector(0)
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]
      - expr: sum(count_over_time(ALERTS{alertname="ChronikGroupStalled"}[2h])) or vector(0)
        eval_time: 30m
        exp_samples: [{labels: '{}', value: 5}]
  - name: progress after nine minutes
    interval: 1m
    input_series:
      - series: 'chronik_group_waiting_position{job="c", instance="n1", group="g", topic="t", partition="0"}'
        values: 7x9 stale
      - series: 'chronik_group_lag{job="c", instance="n1", group="g", topic="t", partition="0"}'
        values: 5x40
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertname="ChronikGroupStalled"}[2h])) or vector(0)
        eval_time: 30m
        exp_samples: [{labels: '{}', value: 0}]
  - name: a replay that advances every eight minutes
    interval: 1m
    input_series:
      - series: 'chronik_group_waiting_position{job="c", instance="n1", group="g", topic="t", partition="0"}'
        values: 1x7 2x7 3x7 4x7
      - series: 'chronik_group_lag{job="c", instance="n1", group="g", topic="t", partition="0"}'
        values: 5x40
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertname="ChronikGroupStalled"}[2h])) or vector(0)
        eval_time: 30m
        exp_samples: [{labels: '{}', value: 0}]
  - name: an idle topic with a record every five minutes
    interval: 1m
    input_series:
      - series: 'chronik_group_waiting_position{job="c", instance="n1", group="g", topic="t", partition="0"}'
        values: 1 stale _x3 2 stale _x3 3 stale _x3 4 stale
      - series: 'chronik_group_lag{job="c", instance="n1", group="g", topic="t", partition="0"}'
        values: 0x40
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertname="ChronikGroupStalled"}[2h])) or vector(0)
        eval_time: 30m
        exp_samples: [{labels: '{}', value: 0}]
  - name: members that start after twelve minutes without any
    interval: 1m
    input_series:
      - series: 'chronik_group_waiting_position{job="c", instance="n1", group="g", topic="t", partition="0"}'
        values: 7 stale _x11 7 stale
      - series: 'chronik_group_lag{job="c", instance="n1", group="g", topic="t", partition="0"}'
        values: 5x40
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertname="ChronikGroupStalled"}[2h])) or vector(0)
        eval_time: 30m
        exp_samples: [{labels: '{}', value: 0}]
  - name: members that keep crashing
    interval: 1m
    input_series:
      - series: 'chronik_group_waiting_position{job="c", instance="n1", group="g", topic="t", partition="0"}'
        values: 7 stale _ _ 7 stale _ _ 7 stale _ _ 7 stale
      - series: 'chronik_group_lag{job="c", instance="n1", group="g", topic="t", partition="0"}'
        values: 5x40
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertname="ChronikGroupStalled"}[2h])) or vector(0)
        eval_time: 30m
        exp_samples: [{labels: '{}', value: 1}]
  - name: the coordinator moves before and during the alert
    interval: 1m
    input_series:
      - series: 'chronik_group_waiting_position{job="c", instance="n1", group="g", topic="t", partition="0"}'
        values: 7x4 stale
      - series: 'chronik_group_lag{job="c", instance="n1", group="g", topic="t", partition="0"}'
        values: 5x4 stale
      - series: 'chronik_group_waiting_position{job="c", instance="n2", group="g", topic="t", partition="0"}'
        values: _x6 7x6 stale
      - series: 'chronik_group_lag{job="c", instance="n2", group="g", topic="t", partition="0"}'
        values: _x6 5x6 stale
      - series: 'chronik_group_waiting_position{job="c", instance="n3", group="g", topic="t", partition="0"}'
        values: _x14 7x9
      - series: 'chronik_group_lag{job="c", instance="n3", group="g", topic="t", partition="0"}'
        values: _x14 5x9
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertname="ChronikGroupStalled"}[2h])) or vector(0)
        eval_time: 20m
        exp_samples: [{labels: '{}', value: 11}]
  - name: a pause, after which the ten minutes start again
    interval: 1m
    input_series:
      - series: 'chronik_group_waiting_position{job="c", instance="n1", group="g", topic="t", partition="0"}'
        values: 7x7 stale _ 7x30
      - series: 'chronik_group_lag{job="c", instance="n1", group="g", topic="t", partition="0"}'
        values: 5x40
      - series: 'chronik_group_paused{job="c", instance="n1", group="g"}'
        values: _x8 1 1 stale
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertname="ChronikGroupStalled"}[2h])) or vector(0)
        eval_time: 18m
        exp_samples: [{labels: '{}', value: 0}]
      - expr: sum(count_over_time(ALERTS{alertname="ChronikGroupStalled"}[2h])) or vector(0)
        eval_time: 20m
        exp_samples: [{labels: '{}', value: 1}]
  - name: a new dead letter fires for 15 minutes
    interval: 1m
    input_series:
      - series: 'chronik_group_offsets{job="c", instance="n1"}'
        values: 1x60
      - series: 'chronik_queue_dead_records_total{job="c", instance="n1", group="g", topic="t", partition="0"}'
        values: 3x19 4x40
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertname="ChronikQueueDeadLetters"}[2h])) or vector(0)
        eval_time: 19m
        exp_samples: [{labels: '{}', value: 0}]
      - expr: sum(count_over_time(ALERTS{alertname="ChronikQueueDeadLetters"}[2h])) or vector(0)
        eval_time: 20m
        exp_samples: [{labels: '{}', value: 1}]
      - expr: sum(count_over_time(ALERTS{alertname="ChronikQueueDeadLetters"}[2h])) or vector(0)
        eval_time: 60m
        exp_samples: [{labels: '{}', value: 15}]
  - name: old dead letters, a move of the coordinator, and a reset
    interval: 1m
    input_series:
      - series: 'chronik_group_offsets{job="c", instance="n1"}'
        values: 1x60
      - series: 'chronik_queue_dead_records_total{job="c", instance="n1", group="g", topic="t", partition="0"}'
        values: 3x19 stale
      - series: 'chronik_queue_dead_records_total{job="c", instance="n2", group="g", topic="t", partition="0"}'
        values: _x22 3x9 0x20
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertname="ChronikQueueDeadLetters"}[2h])) or vector(0)
        eval_time: 50m
        exp_samples: [{labels: '{}', value: 0}]
  - name: a dead letter during a move of the coordinator
    interval: 1m
    input_series:
      - series: 'chronik_group_offsets{job="c", instance="n1"}'
        values: 1x60
      - series: 'chronik_queue_dead_records_total{job="c", instance="n1", group="g", topic="t", partition="0"}'
        values: 3x19 stale
      - series: 'chronik_queue_dead_records_total{job="c", instance="n2", group="g", topic="t", partition="0"}'
        values: _x22 4x20
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertname="ChronikQueueDeadLetters"}[2h])) or vector(0)
        eval_time: 21m
        exp_samples: [{labels: '{}', value: 0}]
      - expr: sum(count_over_time(ALERTS{alertname="ChronikQueueDeadLetters"}[2h])) or vector(0)
        eval_time: 22m
        exp_samples: [{labels: '{}', value: 1}]
  - name: a new queue whose first job dies at once
    interval: 1m
    input_series:
      - series: 'chronik_group_offsets{job="c", instance="n1"}'
        values: 1x60
      - series: 'chronik_queue_dead_records_total{job="c", instance="n1", group="g", topic="t", partition="0"}'
        values: _x20 1x40
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertname="ChronikQueueDeadLetters"}[2h])) or vector(0)
        eval_time: 19m
        exp_samples: [{labels: '{}', value: 0}]
      - expr: sum(count_over_time(ALERTS{alertname="ChronikQueueDeadLetters"}[2h])) or vector(0)
        eval_time: 20m
        exp_samples: [{labels: '{}', value: 1}]
      - expr: sum(count_over_time(ALERTS{alertname="ChronikQueueDeadLetters"}[2h])) or vector(0)
        eval_time: 60m
        exp_samples: [{labels: '{}', value: 15}]
  - name: a paused queue
    interval: 1m
    input_series:
      - series: 'chronik_group_offsets{job="c", instance="n1"}'
        values: 1x60
      - series: 'chronik_queue_dead_records_total{job="c", instance="n1", group="g", topic="t", partition="0"}'
        values: 3x19 4x40
      - series: 'chronik_group_paused{job="c", instance="n1", group="g"}'
        values: _x19 1x41
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertname="ChronikQueueDeadLetters"}[2h])) or vector(0)
        eval_time: 60m
        exp_samples: [{labels: '{}', value: 0}]
  - name: old dead letters on a node that is first scraped a minute after another
    interval: 1m
    input_series:
      - series: 'chronik_group_offsets{job="c", instance="n1"}'
        values: 0x60
      - series: 'chronik_group_offsets{job="c", instance="n2"}'
        values: _ 1x59
      - series: 'chronik_queue_dead_records_total{job="c", instance="n2", group="g", topic="t", partition="0"}'
        values: _ 500x38 501x20
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertname="ChronikQueueDeadLetters", alertstate="firing"}[2h])) or vector(0)
        eval_time: 39m
        exp_samples: [{labels: '{}', value: 0}]
      - expr: sum(count_over_time(ALERTS{alertname="ChronikQueueDeadLetters", alertstate="firing"}[2h])) or vector(0)
        eval_time: 40m
        exp_samples: [{labels: '{}', value: 1}]
  - name: old dead letters of a coordinator that still loads when Prometheus starts
    interval: 1m
    input_series:
      - series: 'chronik_group_offsets{job="c", instance="n1"}'
        values: 0 0 0 1x57
      - series: 'chronik_queue_dead_records_total{job="c", instance="n1", group="g", topic="t", partition="0"}'
        values: _x3 500x57
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertname="ChronikQueueDeadLetters", alertstate="firing"}[2h])) or vector(0)
        eval_time: 60m
        exp_samples: [{labels: '{}', value: 0}]
  - name: a consumer hangs, leaves after five minutes, and is restarted after twenty
    interval: 1m
    input_series:
      - series: 'chronik_group_waiting_position{job="c", instance="n1", group="g", topic="t", partition="0"}'
        values: 7x19 stale
      - series: 'chronik_group_lag{job="c", instance="n1", group="g", topic="t", partition="0"}'
        values: 5x40
      - series: 'chronik_group_consumers_lost{job="c", instance="n1", group="g", cause="hung"}'
        values: _x5 1x14 stale
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertname="ChronikGroupConsumersLost", alertstate="firing"}[2h])) or vector(0)
        eval_time: 9m
        exp_samples: [{labels: '{}', value: 0}]
      - expr: sum(count_over_time(ALERTS{alertname="ChronikGroupConsumersLost", alertstate="firing"}[2h])) or vector(0)
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]
      - expr: sum(count_over_time(ALERTS{alertname="ChronikGroupConsumersLost", alertstate="firing"}[2h])) or vector(0)
        eval_time: 40m
        exp_samples: [{labels: '{}', value: 10}]
      - expr: sum(count_over_time(ALERTS{alertname="ChronikGroupStalled", alertstate="firing"}[2h])) or vector(0)
        eval_time: 40m
        exp_samples: [{labels: '{}', value: 0}]
  - name: a consumer dies on an idle topic, and a record arrives after half an hour
    interval: 1m
    input_series:
      - series: 'chronik_group_waiting_position{job="c", instance="n1", group="g", topic="t", partition="0"}'
        values: _x30 7x30
      - series: 'chronik_group_lag{job="c", instance="n1", group="g", topic="t", partition="0"}'
        values: 0x29 1x30
      - series: 'chronik_group_consumers_lost{job="c", instance="n1", group="g", cause="expired"}'
        values: 1x60
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertname="ChronikGroupConsumersLost", alertstate="firing"}[2h])) or vector(0)
        eval_time: 39m
        exp_samples: [{labels: '{}', value: 0}]
      - expr: sum(count_over_time(ALERTS{alertname="ChronikGroupConsumersLost", alertstate="firing"}[2h])) or vector(0)
        eval_time: 40m
        exp_samples: [{labels: '{}', value: 1}]
  - name: the coordinator of a group without consumers moves
    interval: 1m
    input_series:
      - series: 'chronik_group_waiting_position{job="c", instance="n1", group="g", topic="t", partition="0"}'
        values: 7x11 stale
      - series: 'chronik_group_lag{job="c", instance="n1", group="g", topic="t", partition="0"}'
        values: 5x11 stale
      - series: 'chronik_group_consumers_lost{job="c", instance="n1", group="g", cause="hung"}'
        values: 1x11 stale
      - series: 'chronik_group_waiting_position{job="c", instance="n2", group="g", topic="t", partition="0"}'
        values: _x13 7x10
      - series: 'chronik_group_lag{job="c", instance="n2", group="g", topic="t", partition="0"}'
        values: _x13 5x10
      - series: 'chronik_group_consumers_lost{job="c", instance="n2", group="g", cause="hung"}'
        values: _x13 1x10
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertname="ChronikGroupConsumersLost", alertstate="firing"}[2h])) or vector(0)
        eval_time: 20m
        exp_samples: [{labels: '{}', value: 11}]
      - expr: sum(count_over_time(ALERTS{alertname="ChronikGroupStalled", alertstate="firing"}[2h])) or vector(0)
        eval_time: 20m
        exp_samples: [{labels: '{}', value: 0}]
  - name: a limit is exceeded for a moment, and then across a move of the coordinator
    interval: 1m
    input_series:
      - series: 'chronik_group_late_partitions{job="c", instance="n1", group="g"}'
        values: 0 2 0x2 2x4 stale
      - series: 'chronik_group_late_partitions{job="c", instance="n2", group="g"}'
        values: _x11 2x3 0x20
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertname="ChronikGroupTooFarBehind", alertstate="firing"}[2h])) or vector(0)
        eval_time: 5m
        exp_samples: [{labels: '{}', value: 0}]
      - expr: sum(count_over_time(ALERTS{alertname="ChronikGroupTooFarBehind", alertstate="firing"}[2h])) or vector(0)
        eval_time: 6m
        exp_samples: [{labels: '{}', value: 1}]
      - expr: sum(count_over_time(ALERTS{alertname="ChronikGroupTooFarBehind", alertstate="firing"}[2h])) or vector(0)
        eval_time: 30m
        exp_samples: [{labels: '{}', value: 9}]
