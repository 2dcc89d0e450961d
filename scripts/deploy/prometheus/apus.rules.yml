# Severity `page` needs immediate action. A single dead node is only a `ticket`, because its tasks fail over to other nodes.
groups:
  - name: apus
    rules:
      # Adjust the 60-second threshold to your needs. Give a queue with a different latency target its own rule, like the next one.
      - alert: ApusQueueWaits
        expr: |
          max by (queue) (apus_queue_oldest_ready_age_seconds{queue!="urgent"}) > 60
            unless on (queue) max by (queue) (apus_queue_paused) == 1
            unless on (queue) apus_sqs_dead_letters{queue!="other"} > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: 'The oldest ready task in queue {{ $labels.queue }} has waited for {{ $value | humanizeDuration }}'
          description: 'Run `apus queues` to see why tasks are waiting. If all slots are busy, add workers, slots or nodes.'

      - alert: ApusUrgentWaits
        expr: |
          max by (queue) (apus_queue_oldest_ready_age_seconds{queue="urgent"}) > 5
            unless on (queue) max by (queue) (apus_queue_paused) == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: 'The oldest ready task in queue urgent has waited for {{ $value | humanizeDuration }}'
          description: 'Run `apus queues` to see why tasks are waiting. If all slots are busy, add workers, slots or nodes.'

      # The sum subtracts the messages in SQS dead-letter queues, which are not expected to start.
      - alert: ApusQueueStuck
        expr: |
          sum by (queue) (apus_tasks{status="pending"} or -apus_sqs_dead_letters) > 0
            and on (queue) sum by (queue) (rate(apus_attempts_started_total[10m])) == 0
            unless on (queue) max by (queue) (apus_queue_paused) == 1
        for: 10m
        labels: {severity: page}
        annotations:
          summary: 'No task in queue {{ $labels.queue }} is starting (ready tasks: {{ $value }})'
          description: 'Run `apus why ID` to see why a task is not running.'

      - alert: ApusTooFewCopies
        expr: sum(apus_ledgers{copies="short"}) > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: 'Tasks are under-replicated, so another node failure could lose them (affected ledgers: {{ $value }})'
          description: 'Restart the failed nodes or add new ones. `apus status` lists the failed nodes.'

      - alert: ApusTasksUnreachable
        expr: max(apus_ledgers_unavailable) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: 'Tasks are unavailable because every node that stores them is down (affected ledgers: {{ $value }})'
          description: 'Restart the nodes with their data directories. If they are permanently lost, `apus recover` shows what recovery would discard.'

      - alert: ApusTasksLost
        expr: max(delta(apus_ledgers_lost[1h])) > 0
        labels: {severity: page}
        annotations:
          summary: 'Unfinished tasks were lost, because all replicas of their ledger were permanently removed'
          description: '`apus status` shows the lost ledger and the nodes that stored it.'

      - alert: ApusStandsStill
        expr: max(apus_may_start) == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: 'No node can start tasks'
          description: 'The cluster has lost its quorum, or all disks have stalled. `apus status` shows the cause.'

      - alert: ApusGone
        expr: absent(up{job="apus"} == 1)
        for: 1m
        labels: {severity: page}
        annotations:
          summary: 'All Apus nodes are unreachable'

      - alert: ApusDiskFull
        expr: max by (instance) (apus_disk_full) == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: 'Node {{ $labels.instance }} is not accepting tasks, because its disk is full'
          description: 'Free up space on the volume of its data directory. The node then resumes automatically.'

      - alert: ApusRejecting
        expr: sum(rate(apus_tasks_refused_total{reason="full"}[5m])) > 0
        for: 10m
        labels: {severity: page}
        annotations:
          summary: 'Submissions are being rejected, because the cluster is full'
          description: 'Add workers to reduce the backlog, add nodes, or raise the limit that the 503 response names.'

      - alert: ApusNodeDown
        expr: up{job="apus"} == 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'Node {{ $labels.instance }} is unreachable'

      # ApusNodeDown misses a node that service discovery no longer lists, such as a pending pod. Replace 3 with the smallest size of
      # your cluster. The second condition applies only if you run kube-state-metrics.
      - alert: ApusTooFewNodes
        expr: |
          max(apus_members{state="alive"}) < 3
            or max(apus_members{state="alive"}) < max(kube_statefulset_replicas{statefulset="apus"})
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: 'The cluster has too few nodes (alive: {{ $value }})'
          description: 'A node has left and has not been replaced. On Kubernetes, look for pending pods.'

      # Remove this rule if your nodes run in only one or two zones.
      - alert: ApusZoneRisk
        expr: max(apus_zone_loss_risk) == 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: 'The cluster would not survive the loss of one zone'
          description: '`apus status` names the zone and the reason.'

      - alert: ApusMemoryFull
        expr: apus_memory_stored_bytes / (apus_memory_capacity_bytes > 0) > 0.8
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'Tasks on {{ $labels.instance }} are using {{ $value | humanizePercentage }} of the memory available to them'
          description: 'At 100%, submissions are rejected. Add workers or nodes, or raise `--max-memory`.'

      - alert: ApusFailing
        expr: |
          sum by (queue) (increase(apus_attempts_ended_total{result=~"failed|timed_out"}[10m]))
            / sum by (queue) (increase(apus_attempts_ended_total[10m])) > 0.1
            and sum by (queue) (increase(apus_attempts_ended_total{result=~"failed|timed_out"}[10m])) > 20
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $value | humanizePercentage }} of the attempts in queue {{ $labels.queue }} are failing'

      # A queue's series appears with its first task, so its first sample may already count failures, which increase() misses.
      # Looking back an hour keeps a failed scrape from making an old series look new.
      - alert: ApusDeadLetters
        expr: |
          sum by (queue) (
            increase(apus_tasks_ended_total{status="failed"}[15m]) > 0
              or (apus_tasks_ended_total{status="failed"} > 0
                unless last_over_time(apus_tasks_ended_total{status="failed"}[1h] offset 15m)))
        labels: {severity: ticket}
        annotations:
          summary: 'Queue {{ $labels.queue }} has new dead letters'
          description: 'Inspect them with `apus dlq`, and retry them with `apus dlq retry`.'

      - alert: ApusRecordsDropped
        expr: increase(apus_records_dropped_total[15m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: 'Node {{ $labels.instance }} deletes records early to free capacity: {{ $labels.kind }}'
          description: '`apus status` shows how long results are kept. Add memory or Redis, or shorten `result_ttl`.'

      - alert: ApusSQSDeadLetters
        expr: sum by (queue) (apus_sqs_dead_letters) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'SQS dead-letter queue {{ $labels.queue }} is not empty (messages: {{ $value }})'
          description: 'Fix the consumer, then move the messages back or purge the queue.'

      - alert: ApusRegistryDown
        expr: min(apus_redis_connected) == 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: 'A node cannot reach or write to Redis, so its results are stored only on the nodes'
          description: '`apus status` shows the Redis error.'

      - alert: ApusScheduleMissed
        expr: sum(apus_schedules_missed) > 0
        labels: {severity: ticket}
        annotations:
          summary: 'Schedules that missed their most recent run: {{ $value }}'
          description: '`apus status` lists the schedules and the reasons. Submit the missed tasks manually if you still need them.'

      - alert: ApusBackupFailing
        expr: max by (schedule) (apus_backup_failures) > 0
        labels: {severity: ticket}
        annotations:
          summary: 'The last backup of schedule {{ $labels.schedule }} failed'
          description: '`apus status` shows the error and the time of the last successful backup.'

      # 26 hours suits daily backups. Set it to a little more than the interval of your schedule.
      - alert: ApusBackupStale
        expr: min by (schedule) (apus_backup_age_seconds) > 26 * 3600
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: 'Schedule {{ $labels.schedule }} has not completed a backup for {{ $value | humanizeDuration }}'
          description: '`apus list --type apus.backup` shows whether the backup tasks are failing or waiting.'

      - alert: ApusLinkMissing
        expr: apus_links_missing > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'Node {{ $labels.instance }} cannot connect to {{ $value }} of its live peers'
          description: 'Traffic between these nodes is relayed through other nodes or delayed. `apus status` lists them. Check that the `--peer` TCP port is open.'

      - alert: ApusKeysFull
        expr: apus_idempotency_keys_bytes / apus_idempotency_keys_limit_bytes > 0.8
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'Idempotency keys on {{ $labels.instance }} are using {{ $value | humanizePercentage }} of their memory limit'
          description: 'At the limit, submissions with new keys are rejected. Shorten `idempotency_window` or raise `--max-queued-bytes`.'

      # The excluded kinds have their own alerts above.
      - alert: ApusConcern
        expr: apus_warnings{kind!~"missed_schedule|missing_link|full_disk|registry|failed_backup"} > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: 'Node {{ $labels.instance }} reports a warning: {{ $labels.kind }}'
          description: '`apus status` describes the problem and how to fix it.'
