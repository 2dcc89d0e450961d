# A page means that somebody has to do something now. A dead node is none: its work goes on elsewhere.
groups:
  - name: apus
    rules:
      # 60 s is a default. Queues are best named by how long their tasks may wait, each with a rule of its own, as the next one.
      - alert: ApusQueueWaits
        expr: |
          max by (queue) (apus_queue_oldest_ready_age_seconds{queue!="urgent"}) > 60
            unless on (queue) max by (queue) (apus_queue_paused) == 1
        for: 5m
        labels: {severity: page}
        annotations:
          summary: 'Tasks of the queue {{ $labels.queue }} wait for {{ $value | humanizeDuration }}'
          description: 'Add slots or nodes, or find out with `apus queues` what holds them up.'

      - alert: ApusUrgentWaits
        expr: |
          max by (queue) (apus_queue_oldest_ready_age_seconds{queue="urgent"}) > 5
            unless on (queue) max by (queue) (apus_queue_paused) == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: 'Tasks of the queue urgent wait for {{ $value | humanizeDuration }}'
          description: 'Add slots or nodes, or find out with `apus queues` what holds them up.'

      - alert: ApusQueueStuck
        expr: |
          sum by (queue) (apus_tasks{status="pending"}) > 0
            and on (queue) sum by (queue) (rate(apus_attempts_started_total[10m])) == 0
            unless on (queue) max by (queue) (apus_queue_paused) == 1
        for: 10m
        labels: {severity: page}
        annotations:
          summary: 'Nothing of the queue {{ $labels.queue }} starts, and {{ $value }} tasks are ready'
          description: '`apus why ID` tells of each task why it does not run.'

      - alert: ApusTooFewCopies
        expr: sum(apus_ledgers{copies="short"}) > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: 'The next failure may lose tasks: {{ $value }} ledgers have too few copies'
          description: 'Start the missing nodes again, or new ones; `apus status` names them.'

      - alert: ApusTasksUnreachable
        expr: max(apus_ledgers_unavailable) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: 'Tasks wait for nodes that are gone: no copy of {{ $value }} ledgers is there'
          description: 'Start these nodes again with their disks. If they will not come back, `apus recover` tells what that costs.'

      - alert: ApusTasksLost
        expr: max(delta(apus_ledgers_lost[1h])) > 0
        labels: {severity: page}
        annotations:
          summary: 'Open tasks are lost: all copies of a ledger were given up'
          description: '`apus status` names it, and who had it.'

      - alert: ApusStandsStill
        expr: max(apus_may_start) == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: 'No node may start tasks'
          description: 'A majority of the voters is missing: `apus status` names them.'

      - alert: ApusGone
        expr: absent(up{job="apus"} == 1)
        for: 1m
        labels: {severity: page}
        annotations:
          summary: 'No node answers'

      - alert: ApusDiskFull
        expr: max by (instance) (apus_disk_full) == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: 'The disk of {{ $labels.instance }} is full: it takes no new tasks'
          description: 'Give its data folder room; it goes on by itself then.'

      - alert: ApusNodeDown
        expr: up{job="apus"} == 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.instance }} does not answer; the others do its work'

      - alert: ApusFailing
        expr: |
          sum by (queue) (increase(apus_attempts_ended_total{result=~"failed|timed_out"}[10m]))
            / sum by (queue) (increase(apus_attempts_ended_total[10m])) > 0.1
            and sum by (queue) (increase(apus_attempts_ended_total{result=~"failed|timed_out"}[10m])) > 20
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $value | humanizePercentage }} of the attempts of the queue {{ $labels.queue }} fail'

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
          summary: 'Tasks of the queue {{ $labels.queue }} have failed for good'
          description: '`apus dlq` shows them, and runs them again.'

      - alert: ApusRegistryDown
        expr: min(apus_registry_connected) == 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: 'A node does not reach Redis, or is refused: results are kept by the nodes alone'
          description: '`apus status` quotes what Redis says.'

      - alert: ApusScheduleMissed
        expr: sum(apus_schedules_missed) > 0
        labels: {severity: ticket}
        annotations:
          summary: 'Schedules have missed their last firing: {{ $value }}'
          description: '`apus status` names them, and the reason. Submit their tasks yourself if they are needed.'

      - alert: ApusBackupFailing
        expr: max by (schedule) (apus_backup_failures) > 0
        labels: {severity: ticket}
        annotations:
          summary: 'The last backup of the schedule {{ $labels.schedule }} failed'
          description: '`apus status` shows the error and the time of the last successful backup.'

      # 26 hours suits daily backups. Set it to a little more than the interval of your schedule.
      - alert: ApusBackupStale
        expr: min by (schedule) (apus_backup_age_seconds) > 26 * 3600
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: 'The schedule {{ $labels.schedule }} has made no backup for {{ $value | humanizeDuration }}'
          description: '`apus list --type apus.backup` shows whether its tasks fail or wait.'

      - alert: ApusLinkMissing
        expr: apus_links_missing > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.instance }} cannot connect to {{ $value }} of the living nodes'
          description: 'What they have to tell each other goes by way of others, or waits. `apus status` names them: open the TCP port of `--peer`.'

      - alert: ApusKeysFull
        expr: apus_idempotency_keys_bytes / apus_idempotency_keys_limit_bytes > 0.8
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'The idempotency keys at {{ $labels.instance }} take {{ $value | humanizePercentage }} of their room'
          description: 'Without any, tasks with new keys are refused. Use a shorter `idempotency_window`, or a greater `--max-queued-bytes`.'

      # The others have alerts of their own.
      - alert: ApusConcern
        expr: apus_concerns{kind!~"missed_schedule|missing_link|full_disk|registry|failed_backup"} > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: 'Something is wrong at {{ $labels.instance }}: {{ $labels.kind }}'
          description: '`apus status` tells it in words, and what ends it.'
