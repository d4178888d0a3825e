# Cases for `promtool test rules`. A value such as 0+1x20 starts with 0 and grows by 1 each minute.
rule_files: [alerts.yml]
evaluation_interval: 30s
tests:
  - name: nothing is wrong
    interval: 1m
    input_series:
      - { series: 'up{job="other",instance="n1"}', values: '0x20' }
      - { series: 'quorate_finding{job="other",instance="n1",kind="disk-full",severity="critical"}', values: '1x20' }
      # n2 restarts.
      - { series: 'up{job="quorate",instance="n1"}', values: '1x20' }
      - { series: 'up{job="quorate",instance="n2"}', values: '1x17 0x2' }
      - { series: 'quorate_finding{job="quorate",instance="n1",kind="node-restarting",severity="note",node="n2"}', values: '_x18 1x2' }
      - { series: 'quorate_finding{job="quorate",instance="n1",kind="open-files",severity="note",node="n1"}', values: '1x20' }
      - { series: 'quorate_relay_blocked_aggregates{job="relay",instance="r1"}', values: '0x20' }
      - { series: 'quorate_relay_oldest_event_seconds{job="relay",instance="r1"}', values: '2x20' }
      - { series: 'quorate_relay_dead_letters_total{job="relay",instance="r1"}', values: '5x20' }
      - { series: 'quorate_relay_retained_wal_bytes{job="relay",instance="r1"}', values: '1000000x20' }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 20m }

  - name: each finding is one alert, however many nodes show it
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x20' }
      - { series: 'up{job="quorate",instance="n3"}', values: '0x20' }
      - { series: 'quorate_finding{job="quorate",instance="n1",kind="node-down",severity="warning",node="n3"}', values: '1x20' }
      - { series: 'quorate_finding{job="quorate",instance="n2",kind="node-down",severity="warning",node="n3"}', values: '1x20' }
      - { series: 'quorate_finding{job="quorate",instance="n1",kind="link-broken",severity="warning",node="n1",peer="n2"}', values: '1x20' }
      - { series: 'quorate_finding{job="quorate",instance="n1",kind="no-leader",severity="critical",keyspace="orders"}', values: '1x20' }
      - { series: 'quorate_finding{job="quorate",instance="n2",kind="no-leader",severity="critical",keyspace="orders"}', values: '1x20' }
    promql_expr_test:
      - { expr: 'count(ALERTS)', eval_time: 20m, exp_samples: [{ labels: '{}', value: 3 }] }
    alert_rule_test:
      - alertname: QuorateCritical
        eval_time: 1m
        exp_alerts:
          - exp_labels: { job: quorate, severity: critical, kind: no-leader, keyspace: orders }
            exp_annotations:
              summary: no-leader, keyspace orders
              description: '`quorate status --check` says which clients notice it, and prints the fix. See docs/reference/findings.md#no-leader'
      - alertname: QuorateWarning
        eval_time: 3m
        exp_alerts:
          - exp_labels: { job: quorate, severity: warning, kind: node-down, node: n3 }
            exp_annotations:
              summary: node-down, node n3
              description: '`quorate status --check` says which clients notice it, and prints the fix. See docs/reference/findings.md#node-down'
          - exp_labels: { job: quorate, severity: warning, kind: link-broken, node: n1, peer: n2 }
            exp_annotations:
              summary: link-broken, node n1 to n2
              description: '`quorate status --check` says which clients notice it, and prints the fix. See docs/reference/findings.md#link-broken'

  - name: a node runs, but is not scraped
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x20' }
      - { series: 'up{job="quorate",instance="n2"}', values: '0x20' }
    promql_expr_test:
      - expr: 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="QuorateNodeNotScraped",instance="n2"}', value: 1 }

  - name: what no node can report
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '0x20' }
      - { series: 'up{job="quorate",instance="n2"}', values: '0x20' }
      - { series: 'quorate_relay_blocked_aggregates{job="relay",instance="r1"}', values: '2x20' }
      - { series: 'quorate_relay_oldest_event_seconds{job="relay",instance="r1"}', values: '900x20' }
      - { series: 'quorate_relay_dead_letters_total{job="relay",instance="r1"}', values: '0+1x20' }
      - { series: 'quorate_relay_retained_wal_bytes{job="relay",instance="r1"}', values: '20000000000x20' }
      - { series: 'quorate_relay_is_slot_lost{job="relay",instance="r1"}', values: '1x20' }
      - { series: 'quorate_relay_database_errors_total{job="relay",instance="r1"}', values: '0+6x20' }
      - { series: 'quorate_consumer_lost_messages_total{job="relay",instance="r1"}', values: '90x20' }
      - { series: 'quorate_consumer_failures_total{job="relay",instance="r1"}', values: '0+2x20' }
      - { series: 'quorate_consumer_dead_letters_total{job="relay",instance="r1"}', values: '0+1x20' }
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="QuorateClusterDown"}', value: 1 }
          - { labels: '{alertname="QuorateOutboxBlocked"}', value: 1 }
          - { labels: '{alertname="QuorateOutboxLate"}', value: 1 }
          - { labels: '{alertname="QuorateOutboxDeadLetters"}', value: 1 }
          - { labels: '{alertname="QuorateOutboxKeepsLog"}', value: 1 }
          - { labels: '{alertname="QuorateOutboxSlotLost"}', value: 1 }
          - { labels: '{alertname="QuorateOutboxUnreadable"}', value: 1 }
          - { labels: '{alertname="QuorateConsumerLostMessages"}', value: 1 }
          - { labels: '{alertname="QuorateConsumerStalled"}', value: 1 }
          - { labels: '{alertname="QuorateConsumerDeadLetters"}', value: 1 }
