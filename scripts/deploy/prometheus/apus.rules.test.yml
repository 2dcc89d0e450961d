# promtool test rules scripts/deploy/prometheus/apus.rules.test.yml
# Each alert comes when it should, and stays away from what looks like its reason.
rule_files: [apus.rules.yml]
evaluation_interval: 1m

tests:
  - name: a healthy cluster
    interval: 1m
    input_series:
      - {series: 'up{job="apus",instance="a"}', values: '1x60'}
      - {series: 'apus_queue_oldest_ready_age_seconds{instance="a",queue="default"}', values: '2x60'}
      - {series: 'apus_queue_paused{instance="a",queue="default"}', values: '0x60'}
      - {series: 'apus_tasks{instance="a",queue="default",status="pending"}', values: '5x60'}
      - {series: 'apus_attempts_started_total{instance="a",queue="default"}', values: '0+60x60'}
      - {series: 'apus_attempts_ended_total{instance="a",queue="default",result="completed"}', values: '0+60x60'}
      - {series: 'apus_attempts_ended_total{instance="a",queue="default",result="failed"}', values: '0+5x60'}
      - {series: 'apus_tasks_ended_total{instance="a",queue="default",status="failed"}', values: '3x60'}
      - {series: 'apus_ledgers{instance="a",copies="short"}', values: '0x60'}
      - {series: 'apus_ledgers_unavailable{instance="a"}', values: '0x60'}
      - {series: 'apus_ledgers_lost{instance="a"}', values: '0x60'}
      - {series: 'apus_may_start{instance="a"}', values: '1x60'}
      - {series: 'apus_disk_full{instance="a"}', values: '0x60'}
      - {series: 'apus_registry_connected{instance="a"}', values: '1x60'}
    promql_expr_test:
      - {expr: 'count(ALERTS) or vector(0)', eval_time: 50m, exp_samples: [{labels: '{}', value: 0}]}

  - name: queues
    interval: 1m
    input_series:
      - {series: 'up{job="apus",instance="a"}', values: '1x60'}
      # It waits, and things start.
      - {series: 'apus_queue_oldest_ready_age_seconds{instance="a",queue="slow"}', values: '10 90x60'}
      - {series: 'apus_queue_oldest_ready_age_seconds{instance="b",queue="slow"}', values: '0x60'}
      - {series: 'apus_tasks{instance="a",queue="slow",status="pending"}', values: '9x60'}
      - {series: 'apus_attempts_started_total{instance="a",queue="slow"}', values: '0x60'}
      - {series: 'apus_attempts_started_total{instance="b",queue="slow"}', values: '0+1x60'}
      - {series: 'apus_queue_paused{instance="a",queue="slow"}', values: '0x60'}
      # Nothing of it starts.
      - {series: 'apus_tasks{instance="a",queue="stuck",status="pending"}', values: '7x60'}
      - {series: 'apus_attempts_started_total{instance="a",queue="stuck"}', values: '4x60'}
      - {series: 'apus_queue_paused{instance="a",queue="stuck"}', values: '0x60'}
      # Somebody wants it so.
      - {series: 'apus_queue_oldest_ready_age_seconds{instance="a",queue="paused"}', values: '900x60'}
      - {series: 'apus_tasks{instance="a",queue="paused",status="pending"}', values: '7x60'}
      - {series: 'apus_attempts_started_total{instance="a",queue="paused"}', values: '4x60'}
      - {series: 'apus_queue_paused{instance="a",queue="paused"}', values: '1x60'}
      # It has a target of its own.
      - {series: 'apus_queue_oldest_ready_age_seconds{instance="a",queue="urgent"}', values: '6x60'}
      - {series: 'apus_queue_paused{instance="a",queue="urgent"}', values: '0x60'}
    alert_rule_test:
      - {alertname: ApusQueueWaits, eval_time: 5m, exp_alerts: []}
      - alertname: ApusQueueWaits
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: page, queue: slow}
            exp_annotations:
              summary: 'Tasks of the queue slow wait for 1m 30s'
              description: 'Add slots or nodes, or find out with `apus queues` what holds them up.'
      - alertname: ApusUrgentWaits
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: page, queue: urgent}
            exp_annotations:
              summary: 'Tasks of the queue urgent wait for 6s'
              description: 'Add slots or nodes, or find out with `apus queues` what holds them up.'
      - alertname: ApusQueueStuck
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: page, queue: stuck}
            exp_annotations:
              summary: 'Nothing of the queue stuck starts, and 7 tasks are ready'
              description: '`apus why ID` tells of each task why it does not run.'

  - name: copies and votes
    interval: 1m
    input_series:
      - {series: 'up{job="apus",instance="a"}', values: '1x60'}
      - {series: 'apus_ledgers{instance="a",copies="short"}', values: '1x60'}
      - {series: 'apus_ledgers{instance="b",copies="short"}', values: '0x60'}
      - {series: 'apus_ledgers_unavailable{instance="a"}', values: '2x60'}
      - {series: 'apus_ledgers_lost{instance="a"}', values: '0x9 1x60'}
      - {series: 'apus_ledgers_lost{instance="b"}', values: '0x9 1x60'}
      - {series: 'apus_may_start{instance="a"}', values: '0x60'}
      - {series: 'apus_may_start{instance="b"}', values: '1x9 0x60'}
    alert_rule_test:
      - alertname: ApusTooFewCopies
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations:
              summary: 'The next failure may lose tasks: 1 ledgers have too few copies'
              description: 'Start the missing nodes again, or new ones; `apus status` names them.'
      - alertname: ApusTasksUnreachable
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations:
              summary: 'Tasks wait for nodes that are gone: no copy of 2 ledgers is there'
              description: 'Start these nodes again with their disks. If they will not come back, `apus recover` tells what that costs.'
      - {alertname: ApusTasksLost, eval_time: 9m, exp_alerts: []}
      - alertname: ApusTasksLost
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations:
              summary: 'Open tasks are lost: all copies of a ledger were given up'
              description: '`apus status` names it, and who had it.'
      # One node that may start is enough.
      - {alertname: ApusStandsStill, eval_time: 9m, exp_alerts: []}
      - alertname: ApusStandsStill
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations:
              summary: 'No node may start tasks'
              description: 'A majority of the voters is missing: `apus status` names them.'

  - name: nodes
    interval: 1m
    input_series:
      - {series: 'up{job="apus",instance="a"}', values: '0x60'}
      - {series: 'up{job="apus",instance="b"}', values: '1x9 0x60'}
      - {series: 'apus_disk_full{instance="b"}', values: '1x60'}
      - {series: 'apus_registry_connected{instance="a"}', values: '1x60'}
      - {series: 'apus_registry_connected{instance="b"}', values: '0x60'}
    alert_rule_test:
      - alertname: ApusNodeDown
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: ticket, job: apus, instance: a}
            exp_annotations: {summary: 'a does not answer; the others do its work'}
      - {alertname: ApusGone, eval_time: 9m, exp_alerts: []}
      - alertname: ApusGone
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations: {summary: 'No node answers'}
      - alertname: ApusDiskFull
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: page, instance: b}
            exp_annotations:
              summary: 'The disk of b is full: it takes no new tasks'
              description: 'Give its data folder room; it goes on by itself then.'
      - {alertname: ApusRegistryDown, eval_time: 14m, exp_alerts: []}
      - alertname: ApusRegistryDown
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations:
              summary: 'A node does not reach Redis, or is refused: results are kept by the nodes alone'
              description: '`apus status` quotes what Redis says.'

  - name: failures
    interval: 1m
    input_series:
      - {series: 'up{job="apus",instance="a"}', values: '1x60'}
      - {series: 'apus_attempts_ended_total{instance="a",queue="mail",result="completed"}', values: '0+6x60'}
      - {series: 'apus_attempts_ended_total{instance="a",queue="mail",result="failed"}', values: '0+1x60'}
      - {series: 'apus_attempts_ended_total{instance="a",queue="mail",result="timed_out"}', values: '0+3x60'}
      # Half of them fail, and they are few.
      - {series: 'apus_attempts_ended_total{instance="a",queue="rare",result="completed"}', values: '0+1x60'}
      - {series: 'apus_attempts_ended_total{instance="a",queue="rare",result="failed"}', values: '0+1x60'}
      - {series: 'apus_tasks_ended_total{instance="a",queue="mail",status="failed"}', values: '0x9 1x60'}
    alert_rule_test:
      - alertname: ApusFailing
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: ticket, queue: mail}
            exp_annotations: {summary: '40% of the attempts of the queue mail fail'}
      - {alertname: ApusDeadLetters, eval_time: 9m, exp_alerts: []}
      - alertname: ApusDeadLetters
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: ticket, queue: mail}
            exp_annotations:
              summary: 'Tasks of the queue mail have failed for good'
              description: '`apus dlq` shows them, and runs them again.'
      # Long over.
      - {alertname: ApusDeadLetters, eval_time: 30m, exp_alerts: []}

  - name: the first dead letter of a queue
    interval: 1m
    input_series:
      - {series: 'apus_tasks_ended_total{instance="a",queue="nightly",status="failed"}', values: '_x30 1x60'}
      - {series: 'apus_tasks_ended_total{instance="a",queue="unused",status="failed"}', values: '_x30 0x60'}
      # Scrapes fail for a while, long after the last dead letter.
      - {series: 'apus_tasks_ended_total{instance="b",queue="old",status="failed"}', values: '3x12 stale _x9 3x60'}
    alert_rule_test:
      - {alertname: ApusDeadLetters, eval_time: 29m, exp_alerts: []}
      - alertname: ApusDeadLetters
        eval_time: 31m
        exp_alerts:
          - exp_labels: {severity: ticket, queue: nightly}
            exp_annotations:
              summary: 'Tasks of the queue nightly have failed for good'
              description: '`apus dlq` shows them, and runs them again.'
      - {alertname: ApusDeadLetters, eval_time: 46m, exp_alerts: []}

  - name: keys
    interval: 1m
    input_series:
      - {series: 'apus_idempotency_keys_bytes{instance="a"}', values: '80x20'}
      - {series: 'apus_idempotency_keys_limit_bytes{instance="a"}', values: '100x20'}
      - {series: 'apus_idempotency_keys_bytes{instance="b"}', values: '80x9 90x10'}
      - {series: 'apus_idempotency_keys_limit_bytes{instance="b"}', values: '100x20'}
    alert_rule_test:
      - {alertname: ApusKeysFull, eval_time: 14m, exp_alerts: []}
      - alertname: ApusKeysFull
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: ticket, instance: b}
            exp_annotations:
              summary: 'The idempotency keys at b take 90% of their room'
              description: 'Without any, tasks with new keys are refused. Use a shorter `idempotency_window`, or a greater `--max-queued-bytes`.'

  - name: schedules and links
    interval: 1m
    input_series:
      - {series: 'apus_schedules_missed{instance="a"}', values: '0x9 1x10'}
      - {series: 'apus_schedules_missed{instance="b"}', values: '0x20'}
      # A node that has just started is linked soon.
      - {series: 'apus_links_missing{instance="a"}', values: '0 1 0x20'}
      - {series: 'apus_links_missing{instance="b"}', values: '0x4 1x20'}
    alert_rule_test:
      - {alertname: ApusScheduleMissed, eval_time: 9m, exp_alerts: []}
      - alertname: ApusScheduleMissed
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations:
              summary: 'Schedules have missed their last firing: 1'
              description: '`apus status` names them, and the reason. Submit their tasks yourself if they are needed.'
      - {alertname: ApusLinkMissing, eval_time: 9m, exp_alerts: []}
      - alertname: ApusLinkMissing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: ticket, instance: b}
            exp_annotations:
              summary: 'b cannot connect to 1 of the living nodes'
              description: 'What they have to tell each other goes by way of others, or waits. `apus status` names them: open the TCP port of `--peer`.'

  - name: scheduled backups
    interval: 1m
    input_series:
      - {series: 'apus_backup_failures{instance="a", schedule="hourly"}', values: '0x4 1x4 0x20'}
      - {series: 'apus_backup_age_seconds{instance="a", schedule="hourly"}', values: '3600x30'}
      - {series: 'apus_backup_age_seconds{instance="b", schedule="daily"}', values: '97200x30'}
    alert_rule_test:
      - {alertname: ApusBackupFailing, eval_time: 4m, exp_alerts: []}
      - alertname: ApusBackupFailing
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: ticket, schedule: hourly}
            exp_annotations:
              summary: 'The last backup of the schedule hourly failed'
              description: '`apus status` shows the error and the time of the last successful backup.'
      - {alertname: ApusBackupFailing, eval_time: 11m, exp_alerts: []}
      - alertname: ApusBackupStale
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: ticket, schedule: daily}
            exp_annotations:
              summary: 'The schedule daily has made no backup for 1d 3h 0m 0s'
              description: '`apus list --type apus.backup` shows whether its tasks fail or wait.'

  - name: what nodes know
    interval: 1m
    input_series:
      - {series: 'apus_concerns{instance="a", kind="slow_disk"}', values: '0 1x20'}
      - {series: 'apus_concerns{instance="b", kind="wrong_clock"}', values: '1x5 0x20'}
      - {series: 'apus_concerns{instance="b", kind="registry"}', values: '1x20'}
    alert_rule_test:
      - {alertname: ApusConcern, eval_time: 10m, exp_alerts: []}
      - alertname: ApusConcern
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: ticket, instance: a, kind: slow_disk}
            exp_annotations:
              summary: 'Something is wrong at a: slow_disk'
              description: '`apus status` tells it in words, and what ends it.'
