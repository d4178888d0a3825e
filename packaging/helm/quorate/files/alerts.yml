# Alert rules for Prometheus. etcd's alert rules also work: nodes have etcd's metrics, too.
groups:
  - name: quorate
    rules:
      - alert: QuorateCritical
        expr: 'max by (job, kind, node, peer, keyspace, region) (quorate_finding{job="quorate",severity="critical"})'
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.kind }}{{ with $labels.node }}, node {{ . }}{{ end }}{{ with $labels.peer }} to {{ . }}{{ end }}{{ with $labels.keyspace }}, keyspace {{ . }}{{ end }}{{ with $labels.region }}, region {{ . }}{{ end }}'
          description: '`quorate status --check` says which clients notice it, and prints the fix. See docs/reference/findings.md#{{ $labels.kind }}'
      - alert: QuorateWarning
        expr: 'max by (job, kind, node, peer, keyspace, region) (quorate_finding{job="quorate",severity="warning"})'
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.kind }}{{ with $labels.node }}, node {{ . }}{{ end }}{{ with $labels.peer }} to {{ . }}{{ end }}{{ with $labels.keyspace }}, keyspace {{ . }}{{ end }}{{ with $labels.region }}, region {{ . }}{{ end }}'
          description: '`quorate status --check` says which clients notice it, and prints the fix. See docs/reference/findings.md#{{ $labels.kind }}'
      - alert: QuorateClusterDown
        expr: 'sum by (job) (up{job="quorate"}) == 0'
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: 'No node responds'
          description: 'Start them: systemctl start quorate. If they run, Prometheus cannot reach their ports for metrics.'
      - alert: QuorateNodeNotScraped
        expr: 'up{job="quorate"} == 0 unless on (job) (quorate_finding{job="quorate",kind="node-down"} or sum by (job) (up{job="quorate"}) == 0)'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'Prometheus cannot reach {{ $labels.instance }}'
          description: 'No member is down. Check the port for metrics, or remove the target if it is no longer a member.'
      - alert: QuorateOutboxBlocked
        expr: 'quorate_relay_blocked_aggregates > 0'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The receiver does not accept the events of {{ $value }} aggregates'
          description: 'Later events of these aggregates wait. The log of the relay says why.'
      - alert: QuorateOutboxLate
        expr: 'quorate_relay_oldest_event_seconds > 300'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'An event has waited for {{ $value | humanizeDuration }}'
          description: 'The relay on {{ $labels.instance }} cannot send it, or too many events arrive. Its log says why.'
      - alert: QuorateOutboxDeadLetters
        expr: 'increase(quorate_relay_dead_letters_total[1h]) > 0'
        for: 0s
        labels:
          severity: warning
        annotations:
          summary: 'The relay on {{ $labels.instance }} has put events aside'
          description: 'The receiver did not accept them. Repair it, then send them again: quorate service relay URL --resend-dead'
      - alert: QuorateOutboxKeepsLog
        expr: 'quorate_relay_retained_wal_bytes > 10e9'
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: 'PostgreSQL keeps {{ $value | humanize1024 }}B of its log for the relay'
          description: 'The disk of the database fills up. Start the relay, or drop its replication slot.'
      - alert: QuorateOutboxSlotLost
        expr: 'quorate_relay_is_slot_lost > 0'
        for: 0s
        labels:
          severity: critical
        annotations:
          summary: 'The relay on {{ $labels.instance }} has lost its replication slot'
          description: 'It publishes nothing, and events may be lost. Its log says how to continue.'
      - alert: QuorateOutboxUnreadable
        expr: 'increase(quorate_relay_database_errors_total[2m]) > 0'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The relay on {{ $labels.instance }} cannot read its events'
          description: 'The database is down, or refuses the relay. The log of the relay says why.'
      - alert: QuorateConsumerLostMessages
        expr: 'quorate_consumer_lost_messages_total > 0 unless quorate_consumer_lost_messages_total == quorate_consumer_lost_messages_total offset 1h'
        for: 0s
        labels:
          severity: critical
        annotations:
          summary: '{{ $value }} messages were deleted before {{ $labels.instance }} read them'
          description: 'The log of the consumer says where. Keep messages for longer than any outage.'
      - alert: QuorateConsumerStalled
        expr: 'quorate_consumer_delay_seconds > 300 or increase(quorate_consumer_failures_total[2m]) > 0'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The consumer on {{ $labels.instance }} is late, or keeps failing'
          description: 'It cannot read or apply messages, or too many arrive. Its log says why.'
      - alert: QuorateConsumerDeadLetters
        expr: 'increase(quorate_consumer_dead_letters_total[1h]) > 0'
        for: 0s
        labels:
          severity: warning
        annotations:
          summary: 'The consumer on {{ $labels.instance }} has put messages aside'
          description: 'They are in the list that --dead-letters names, each with the reason.'
