# Cases for `promtool test rules`. A value such as 0+100x3200 starts with 0 and grows by 100 each minute.
rule_files: [alerts.yml]
evaluation_interval: 30m
tests:
  - name: nothing is wrong
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x3200' }
      - { series: 'up{job="other",instance="n1"}', values: '0x3200' }
      - { series: 'quorate_node_failed{job="quorate",instance="n1"}', values: '0x3200' }
      - { series: 'quorate_version{job="quorate",instance="n1",version="1"}', values: '1x3200' }
      # The leader changes.
      - { series: 'quorate_keyspace_is_leader{job="quorate",instance="n1",keyspace="orders"}', values: '1x800 0x2399' }
      - { series: 'quorate_keyspace_is_leader{job="quorate",instance="n2",keyspace="orders"}', values: '0x800 1x2399' }
      # One node is cut off, and knows no leader.
      - { series: 'quorate_redis_shards_without_leader{job="quorate",instance="n1",keyspace="players"}', values: '0x3200' }
      - { series: 'quorate_redis_shards_without_leader{job="quorate",instance="n2",keyspace="players"}', values: '3x3200' }
      - { series: 'quorate_member_state{job="quorate",instance="n1",name="n3"}', values: '0x3200' }
      - { series: 'quorate_member_state{job="quorate",instance="n2",name="n3"}', values: '2x3200' }
      # A replica lags by a minute.
      - { series: 'quorate_keyspace_applied_index{job="quorate",instance="n1",keyspace="orders"}', values: '100+100x3200' }
      - { series: 'quorate_keyspace_applied_index{job="quorate",instance="n2",keyspace="orders"}', values: '0+100x3200' }
      # Nobody reads from this replica, so nobody gets stale data.
      - { series: 'quorate_redis_staleness_seconds{job="quorate",instance="n1",keyspace="players"}', values: '0+60x3200' }
      - { series: 'quorate_redis_follower_reads_total{job="quorate",instance="n1",keyspace="players"}', values: '7x3200' }
      - { series: 'quorate_member_clock_ahead_seconds{job="quorate",instance="n1",name="n2"}', values: '-0.9x3200' }
      - { series: 'quorate_certificate_expiry_timestamp_seconds{job="quorate",instance="n1",port="clients"}', values: '9999999x3200' }
      - { series: 'grpc_server_handled_total{job="quorate",instance="n1",grpc_method="Snapshot",grpc_code="OK"}', values: '0x300 1x2899' }
      - { series: 'quorate_sagas_needing_operator{job="quorate",instance="n1"}', values: '0x3200' }
      - { series: 'quorate_relay_blocked_aggregates{job="relay",instance="r1"}', values: '0x3200' }
      - { series: 'quorate_relay_oldest_event_seconds{job="relay",instance="r1"}', values: '2x3200' }
      - { series: 'quorate_relay_dead_letters_total{job="relay",instance="r1"}', values: '5x3200' }
      - { series: 'quorate_relay_retained_wal_bytes{job="relay",instance="r1"}', values: '1000000x3200' }
      - { series: 'quorate_client_connections{job="quorate",instance="n1"}', values: '80x3200' }
      - { series: 'quorate_client_connections_max{job="quorate",instance="n1"}', values: '100x3200' }
      - { series: 'quorate_client_connections_refused_total{job="quorate",instance="n1"}', values: '3x3200' }
      - { series: 'quorate_keyspace_alarms{job="quorate",instance="n1",keyspace="orders"}', values: '0x3200' }
    promql_expr_test:
      - { expr: 'count by (alertname, keyspace) (ALERTS{alertstate="firing"})', eval_time: 52h }

  - name: everything is wrong
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n3"}', values: '0x3200' }
      - { series: 'quorate_node_failed{job="quorate",instance="n1"}', values: '1x3200' }
      - { series: 'quorate_version{job="quorate",instance="n1",version="1"}', values: '1x3200' }
      - { series: 'quorate_version{job="quorate",instance="n2",version="2"}', values: '1x3200' }
      - { series: 'quorate_keyspace_is_leader{job="quorate",instance="n1",keyspace="orders"}', values: '0x3200' }
      - { series: 'quorate_keyspace_is_leader{job="quorate",instance="n2",keyspace="orders"}', values: '0x3200' }
      - { series: 'quorate_redis_shards_without_leader{job="quorate",instance="n1",keyspace="players"}', values: '1x3200' }
      - { series: 'quorate_member_state{job="quorate",instance="n1",name="n3"}', values: '2x3200' }
      - { series: 'quorate_member_state{job="quorate",instance="n2",name="n3"}', values: '2x3200' }
      - { series: 'quorate_keyspace_applied_index{job="quorate",instance="n1",keyspace="orders"}', values: '0+100x3200' }
      - { series: 'quorate_keyspace_applied_index{job="quorate",instance="n2",keyspace="orders"}', values: '50x3200' }
      - { series: 'quorate_redis_staleness_seconds{job="quorate",instance="n1",keyspace="players"}', values: '90x3200' }
      - { series: 'quorate_redis_follower_reads_total{job="quorate",instance="n1",keyspace="players"}', values: '0+10x3200' }
      - { series: 'quorate_member_clock_ahead_seconds{job="quorate",instance="n1",name="n2"}', values: '-5x3200' }
      - { series: 'quorate_certificate_expiry_timestamp_seconds{job="quorate",instance="n1",port="clients"}', values: '500000x3200' }
      - { series: 'grpc_server_handled_total{job="quorate",instance="n1",grpc_method="Snapshot",grpc_code="OK"}', values: '4x3200' }
      - { series: 'quorate_sagas_needing_operator{job="quorate",instance="n1"}', values: '7x3200' }
      - { series: 'quorate_relay_blocked_aggregates{job="relay",instance="r1"}', values: '2x3200' }
      - { series: 'quorate_relay_oldest_event_seconds{job="relay",instance="r1"}', values: '900x3200' }
      - { series: 'quorate_relay_dead_letters_total{job="relay",instance="r1"}', values: '0+1x3200' }
      - { series: 'quorate_relay_retained_wal_bytes{job="relay",instance="r1"}', values: '20000000000x3200' }
      - { series: 'quorate_client_connections{job="quorate",instance="n1"}', values: '99x3200' }
      - { series: 'quorate_client_connections_max{job="quorate",instance="n1"}', values: '100x3200' }
      - { series: 'quorate_client_connections_refused_total{job="quorate",instance="n1"}', values: '0+1x3200' }
      - { series: 'quorate_keyspace_alarms{job="quorate",instance="n1",keyspace="orders"}', values: '1x3200' }
    promql_expr_test:
      - expr: 'count by (alertname, keyspace) (ALERTS{alertstate="firing"})'
        eval_time: 52h
        exp_samples:
          - { labels: '{alertname="QuorateClusterDown"}', value: 1 }
          - { labels: '{alertname="QuorateNodeDown"}', value: 1 }
          - { labels: '{alertname="QuorateNodeFailed"}', value: 1 }
          - { labels: '{alertname="QuorateKeyspaceWithoutLeader",keyspace="orders"}', value: 1 }
          - { labels: '{alertname="QuorateKeyspaceWithoutLeader",keyspace="players"}', value: 1 }
          - { labels: '{alertname="QuorateReplicaStale",keyspace="orders"}', value: 1 }
          - { labels: '{alertname="QuorateReplicaStale",keyspace="players"}', value: 1 }
          - { labels: '{alertname="QuorateMemberLost"}', value: 1 }
          - { labels: '{alertname="QuorateAlarm",keyspace="orders"}', value: 1 }
          - { labels: '{alertname="QuorateSagasNeedOperator"}', value: 1 }
          - { labels: '{alertname="QuorateOutboxBlocked"}', value: 1 }
          - { labels: '{alertname="QuorateOutboxLate"}', value: 1 }
          - { labels: '{alertname="QuorateOutboxDeadLetters"}', value: 1 }
          - { labels: '{alertname="QuorateOutboxKeepsLog"}', value: 1 }
          - { labels: '{alertname="QuorateClockWrong"}', value: 1 }
          - { labels: '{alertname="QuorateCertificateExpires"}', value: 1 }
          - { labels: '{alertname="QuorateConnectionsUsedUp"}', value: 1 }
          - { labels: '{alertname="QuorateClientsRefused"}', value: 1 }
          - { labels: '{alertname="QuorateVersionsDiffer"}', value: 1 }
          - { labels: '{alertname="QuorateBackupMissing"}', value: 1 }

  - name: the last backup is older than Prometheus
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x1600' }
      - { series: 'grpc_server_handled_total{job="quorate",instance="n1",grpc_method="Snapshot",grpc_code="OK"}', values: '4x1600' }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 26h }
