# promtool test rules scripts/deploy/prometheus/apus.rules.test.yml
# Checks that each alert fires when it should, and stays silent in similar but harmless situations.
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
      - {series: 'apus_redis_connected{instance="a"}', values: '1x60'}
      - {series: 'apus_members{instance="a",state="alive"}', values: '3x60'}
      - {series: 'apus_sqs_dead_letters{instance="a",queue="default"}', values: '0x60'}
      - {series: 'apus_queue_oldest_ready_age_seconds{instance="a",queue="urgent"}', values: '5x60'}
      - {series: 'apus_backup_age_seconds{instance="a",schedule="daily"}', values: '93600x60'}
    alert_rule_test:
      - {alertname: ApusUrgentWaits, eval_time: 50m, exp_alerts: []}
      - {alertname: ApusTooFewCopies, eval_time: 50m, exp_alerts: []}
      - {alertname: ApusTasksUnreachable, eval_time: 50m, exp_alerts: []}
      - {alertname: ApusDiskFull, eval_time: 50m, exp_alerts: []}
      - {alertname: ApusFailing, eval_time: 50m, exp_alerts: []}
      - {alertname: ApusBackupStale, eval_time: 50m, exp_alerts: []}
    promql_expr_test:
      - {expr: 'count(ALERTS) or vector(0)', eval_time: 50m, exp_samples: [{labels: '{}', value: 0}]}

  - name: queues
    interval: 1m
    input_series:
      - {series: 'up{job="apus",instance="a"}', values: '1x60'}
      # Tasks wait for a long time, but some do start.
      - {series: 'apus_queue_oldest_ready_age_seconds{instance="a",queue="slow"}', values: '10 90x60'}
      - {series: 'apus_queue_oldest_ready_age_seconds{instance="b",queue="slow"}', values: '0x60'}
      - {series: 'apus_tasks{instance="a",queue="slow",status="pending"}', values: '9x60'}
      - {series: 'apus_attempts_started_total{instance="a",queue="slow"}', values: '0x60'}
      - {series: 'apus_attempts_started_total{instance="b",queue="slow"}', values: '0+1x60'}
      - {series: 'apus_queue_paused{instance="a",queue="slow"}', values: '0x60'}
      # No task starts.
      - {series: 'apus_tasks{instance="a",queue="stuck",status="pending"}', values: '7x60'}
      - {series: 'apus_attempts_started_total{instance="a",queue="stuck"}', values: '4x60'}
      - {series: 'apus_queue_paused{instance="a",queue="stuck"}', values: '0x60'}
      # Paused on purpose.
      - {series: 'apus_queue_oldest_ready_age_seconds{instance="a",queue="paused"}', values: '900x60'}
      - {series: 'apus_tasks{instance="a",queue="paused",status="pending"}', values: '7x60'}
      - {series: 'apus_attempts_started_total{instance="a",queue="paused"}', values: '4x60'}
      - {series: 'apus_queue_paused{instance="a",queue="paused"}', values: '1x60'}
      # This queue has its own latency target.
      - {series: 'apus_queue_oldest_ready_age_seconds{instance="a",queue="urgent"}', values: '6x60'}
      - {series: 'apus_queue_paused{instance="a",queue="urgent"}', values: '0x60'}
    alert_rule_test:
      - {alertname: ApusQueueWaits, eval_time: 5m, exp_alerts: []}
      - alertname: ApusQueueWaits
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: page, queue: slow}
            exp_annotations:
              summary: 'The oldest ready task in queue slow has waited for 1m 30s'
              description: 'Run `apus queues` to see why tasks are waiting. If all slots are busy, add workers, slots or nodes.'
      - alertname: ApusUrgentWaits
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: page, queue: urgent}
            exp_annotations:
              summary: 'The oldest ready task in queue urgent has waited for 6s'
              description: 'Run `apus queues` to see why tasks are waiting. If all slots are busy, add workers, slots or nodes.'
      - alertname: ApusQueueStuck
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: page, queue: stuck}
            exp_annotations:
              summary: 'No task in queue stuck is starting (ready tasks: 7)'
              description: 'Run `apus why ID` to see why a task is not running.'

  - name: replicas and quorum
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
              summary: 'Tasks are under-replicated, so another node failure could lose them (affected ledgers: 1)'
              description: 'Restart the failed nodes or add new ones. `apus status` lists the failed nodes.'
      - alertname: ApusTasksUnreachable
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations:
              summary: 'Tasks are unavailable because every node that stores them is down (affected ledgers: 2)'
              description: 'Restart the nodes with their data directories. If they are permanently lost, `apus recover` shows what recovery would discard.'
      - {alertname: ApusTasksLost, eval_time: 9m, exp_alerts: []}
      - alertname: ApusTasksLost
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations:
              summary: 'Unfinished tasks were lost, because all replicas of their ledger were permanently removed'
              description: '`apus status` shows the lost ledger and the nodes that stored it.'
      # The alert stays silent while any node may start tasks.
      - {alertname: ApusStandsStill, eval_time: 9m, exp_alerts: []}
      - alertname: ApusStandsStill
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations:
              summary: 'No node can start tasks'
              description: 'The cluster has lost its quorum, or all disks have stalled. `apus status` shows the cause.'

  - name: nodes
    interval: 1m
    input_series:
      - {series: 'up{job="apus",instance="a"}', values: '0x60'}
      - {series: 'up{job="apus",instance="b"}', values: '1x9 0x60'}
      - {series: 'apus_disk_full{instance="b"}', values: '1x60'}
      - {series: 'apus_redis_connected{instance="a"}', values: '1x60'}
      - {series: 'apus_redis_connected{instance="b"}', values: '0x60'}
    alert_rule_test:
      - alertname: ApusNodeDown
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: ticket, job: apus, instance: a}
            exp_annotations: {summary: 'Node a is unreachable'}
      - {alertname: ApusGone, eval_time: 9m, exp_alerts: []}
      - alertname: ApusGone
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations: {summary: 'All Apus nodes are unreachable'}
      - alertname: ApusDiskFull
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: page, instance: b}
            exp_annotations:
              summary: 'Node b is not accepting tasks, because its disk is full'
              description: 'Free up space on the volume of its data directory. The node then resumes automatically.'
      - {alertname: ApusRegistryDown, eval_time: 14m, exp_alerts: []}
      - alertname: ApusRegistryDown
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations:
              summary: 'A node cannot reach or write to Redis, so its results are stored only on the nodes'
              description: '`apus status` shows the Redis error.'

  - name: failures
    interval: 1m
    input_series:
      - {series: 'up{job="apus",instance="a"}', values: '1x60'}
      - {series: 'apus_attempts_ended_total{instance="a",queue="mail",result="completed"}', values: '0+6x60'}
      - {series: 'apus_attempts_ended_total{instance="a",queue="mail",result="failed"}', values: '0+1x60'}
      - {series: 'apus_attempts_ended_total{instance="a",queue="mail",result="timed_out"}', values: '0+3x60'}
      # Half of the attempts fail, but the volume is too low to alert.
      - {series: 'apus_attempts_ended_total{instance="a",queue="rare",result="completed"}', values: '0+1x60'}
      - {series: 'apus_attempts_ended_total{instance="a",queue="rare",result="failed"}', values: '0+1x60'}
      - {series: 'apus_tasks_ended_total{instance="a",queue="mail",status="failed"}', values: '0x9 1x60'}
    alert_rule_test:
      - alertname: ApusFailing
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: ticket, queue: mail}
            exp_annotations: {summary: '40% of the attempts in queue mail are failing'}
      - {alertname: ApusDeadLetters, eval_time: 9m, exp_alerts: []}
      - alertname: ApusDeadLetters
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: ticket, queue: mail}
            exp_annotations:
              summary: 'Queue mail has new dead letters'
              description: 'Inspect them with `apus dlq`, and retry them with `apus dlq retry`.'
      # The alert has resolved.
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
              summary: 'Queue nightly has new dead letters'
              description: 'Inspect them with `apus dlq`, and retry them with `apus dlq retry`.'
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
              summary: 'Idempotency keys on b are using 90% of their memory limit'
              description: 'At the limit, submissions with new keys are rejected. Shorten `idempotency_window` or raise `--max-queued-bytes`.'

  - name: schedules and links
    interval: 1m
    input_series:
      - {series: 'apus_schedules_missed{instance="a"}', values: '0x9 1x10'}
      - {series: 'apus_schedules_missed{instance="b"}', values: '0x20'}
      # A node that has just started connects shortly afterward.
      - {series: 'apus_links_missing{instance="a"}', values: '0 1 0x20'}
      - {series: 'apus_links_missing{instance="b"}', values: '0x4 1x20'}
    alert_rule_test:
      - {alertname: ApusScheduleMissed, eval_time: 9m, exp_alerts: []}
      - alertname: ApusScheduleMissed
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations:
              summary: 'Schedules that missed their most recent run: 1'
              description: '`apus status` lists the schedules and the reasons. Submit the missed tasks manually if you still need them.'
      - {alertname: ApusLinkMissing, eval_time: 9m, exp_alerts: []}
      - alertname: ApusLinkMissing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: ticket, instance: b}
            exp_annotations:
              summary: 'Node b cannot connect to 1 of its live peers'
              description: 'Traffic between these nodes is relayed through other nodes or delayed. `apus status` lists them. Check that the `--peer` TCP port is open.'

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
              summary: 'The last backup of schedule hourly failed'
              description: '`apus status` shows the error and the time of the last successful backup.'
      - {alertname: ApusBackupFailing, eval_time: 11m, exp_alerts: []}
      - alertname: ApusBackupStale
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: ticket, schedule: daily}
            exp_annotations:
              summary: 'Schedule daily has not completed a backup for 1d 3h 0m 0s'
              description: '`apus list --type apus.backup` shows whether the backup tasks are failing or waiting.'

  - name: node warnings
    interval: 1m
    input_series:
      - {series: 'apus_warnings{instance="a", kind="slow_disk"}', values: '0 1x20'}
      - {series: 'apus_warnings{instance="b", kind="wrong_clock"}', values: '1x5 0x20'}
      - {series: 'apus_warnings{instance="b", kind="registry"}', values: '1x20'}
    alert_rule_test:
      - {alertname: ApusConcern, eval_time: 10m, exp_alerts: []}
      - alertname: ApusConcern
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: ticket, instance: a, kind: slow_disk}
            exp_annotations:
              summary: 'Node a reports a warning: slow_disk'
              description: '`apus status` describes the problem and how to fix it.'

  - name: a pod restarts, and later is evicted and stays pending
    interval: 1m
    input_series:
      - {series: 'up{job="apus",instance="c"}', values: '1x19 stale'}
      - {series: 'apus_members{instance="a",state="alive"}', values: '3 2x4 3x13 2x40'}
    alert_rule_test:
      - {alertname: ApusTooFewNodes, eval_time: 5m, exp_alerts: []}
      - {alertname: ApusTooFewNodes, eval_time: 29m, exp_alerts: []}
      - {alertname: ApusNodeDown, eval_time: 30m, exp_alerts: []}
      - alertname: ApusTooFewNodes
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations:
              summary: 'The cluster has too few nodes (alive: 2)'
              description: 'A node has left and has not been replaced. On Kubernetes, look for pending pods.'

  - name: a larger cluster is scaled down, and later loses a pod
    interval: 1m
    input_series:
      - {series: 'kube_statefulset_replicas{statefulset="apus"}', values: '6 5x60'}
      - {series: 'apus_members{instance="a",state="alive"}', values: '6 5x18 4x40'}
    alert_rule_test:
      - {alertname: ApusTooFewNodes, eval_time: 19m, exp_alerts: []}
      - alertname: ApusTooFewNodes
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations:
              summary: 'The cluster has too few nodes (alive: 4)'
              description: 'A node has left and has not been replaced. On Kubernetes, look for pending pods.'

  - name: SQS dead letters, which later share the label other with a real backlog
    interval: 1m
    input_series:
      - {series: 'apus_tasks{instance="a",queue="dead",status="pending"}', values: '4x60'}
      - {series: 'apus_sqs_dead_letters{instance="a",queue="dead"}', values: '4x60'}
      - {series: 'apus_attempts_started_total{instance="a",queue="dead"}', values: '0x60'}
      - {series: 'apus_queue_oldest_ready_age_seconds{instance="a",queue="dead"}', values: '900x60'}
      - {series: 'apus_tasks{instance="a",queue="other",status="pending"}', values: '4x29 7x30'}
      - {series: 'apus_sqs_dead_letters{instance="a",queue="other"}', values: '4x60'}
      - {series: 'apus_attempts_started_total{instance="a",queue="other"}', values: '0x60'}
      - {series: 'apus_queue_oldest_ready_age_seconds{instance="a",queue="other"}', values: '0x29 120x30'}
    alert_rule_test:
      - {alertname: ApusQueueWaits, eval_time: 29m, exp_alerts: []}
      - {alertname: ApusQueueStuck, eval_time: 29m, exp_alerts: []}
      - {alertname: ApusSQSDeadLetters, eval_time: 4m, exp_alerts: []}
      - alertname: ApusSQSDeadLetters
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: ticket, queue: dead}
            exp_annotations:
              summary: 'SQS dead-letter queue dead is not empty (messages: 4)'
              description: 'Fix the consumer, then move the messages back or purge the queue.'
          - exp_labels: {severity: ticket, queue: other}
            exp_annotations:
              summary: 'SQS dead-letter queue other is not empty (messages: 4)'
              description: 'Fix the consumer, then move the messages back or purge the queue.'
      - alertname: ApusQueueWaits
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: page, queue: other}
            exp_annotations:
              summary: 'The oldest ready task in queue other has waited for 2m 0s'
              description: 'Run `apus queues` to see why tasks are waiting. If all slots are busy, add workers, slots or nodes.'
      - alertname: ApusQueueStuck
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: page, queue: other}
            exp_annotations:
              summary: 'No task in queue other is starting (ready tasks: 3)'
              description: 'Run `apus why ID` to see why a task is not running.'

  - name: a node evicts results early for a while
    interval: 1m
    input_series:
      - {series: 'apus_records_dropped_total{instance="a",kind="result"}', values: '0x9 5+5x5 30x40'}
    alert_rule_test:
      - {alertname: ApusRecordsDropped, eval_time: 8m, exp_alerts: []}
      - alertname: ApusRecordsDropped
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: ticket, instance: a, kind: result}
            exp_annotations:
              summary: 'Node a deletes records early to free capacity: result'
              description: '`apus status` shows how long results are kept. Add memory or Redis, or shorten `result_ttl`.'
      - {alertname: ApusRecordsDropped, eval_time: 40m, exp_alerts: []}

  - name: memory fills up on a node with a limit, after one burst of rejections
    interval: 1m
    input_series:
      - {series: 'apus_memory_stored_bytes{instance="a"}', values: '80x19 90x40'}
      - {series: 'apus_memory_capacity_bytes{instance="a"}', values: '100x60'}
      - {series: 'apus_memory_stored_bytes{instance="b"}', values: '500x60'}
      - {series: 'apus_memory_capacity_bytes{instance="b"}', values: '0x60'}
      - {series: 'apus_tasks_refused_total{instance="a",reason="full"}', values: '0 9x28 10+5x30'}
      - {series: 'apus_tasks_refused_total{instance="a",reason="queue_full"}', values: '0+5x60'}
    alert_rule_test:
      - {alertname: ApusMemoryFull, eval_time: 19m, exp_alerts: []}
      - alertname: ApusMemoryFull
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: ticket, instance: a}
            exp_annotations:
              summary: 'Tasks on a are using 90% of the memory available to them'
              description: 'At 100%, submissions are rejected. Add workers or nodes, or raise `--max-memory`.'
      - {alertname: ApusRejecting, eval_time: 12m, exp_alerts: []}
      - alertname: ApusRejecting
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations:
              summary: 'Submissions are being rejected, because the cluster is full'
              description: 'Add workers to reduce the backlog, add nodes, or raise the limit that the 503 response names.'

  - name: zones, stalled disks and lossy links
    interval: 1m
    input_series:
      - {series: 'apus_zone_loss_risk{instance="a"}', values: '1x5 0x13 1x40'}
      - {series: 'apus_warnings{instance="a",kind="stalled_disk"}', values: '1x20'}
      - {series: 'apus_warnings{instance="b",kind="packet_loss"}', values: '1x20'}
    alert_rule_test:
      - {alertname: ApusZoneRisk, eval_time: 19m, exp_alerts: []}
      - alertname: ApusZoneRisk
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations:
              summary: 'The cluster would not survive the loss of one zone'
              description: '`apus status` names the zone and the reason.'
      - alertname: ApusConcern
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: ticket, instance: a, kind: stalled_disk}
            exp_annotations:
              summary: 'Node a reports a warning: stalled_disk'
              description: '`apus status` describes the problem and how to fix it.'
          - exp_labels: {severity: ticket, instance: b, kind: packet_loss}
            exp_annotations:
              summary: 'Node b reports a warning: packet_loss'
              description: '`apus status` describes the problem and how to fix it.'
