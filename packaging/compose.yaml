# Three nodes on one machine, for development and tests: docker compose -f packaging/compose.yaml up --wait
#
# There is no TLS and no access control. So only this machine, and containers in the same network, can reach them.
name: quorate

x-node: &node
  image: ${QUORATE_IMAGE:-quorate:0.1.0}
  command: [serve]
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  stop_grace_period: 60s
  # A linearizable read, which needs a majority. The image has no shell and no curl.
  healthcheck:
    test: [CMD, quorate, kv, get, --prefix, --limit=1, --keys-only, --timeout=3s, --endpoints=127.0.0.1:2379, health]
    interval: 5s
    timeout: 5s
    retries: 3
    start_period: 60s

# Each flag of `quorate serve` has a variable.
x-settings: &settings
  QUORATE_DATA_DIR: /var/lib/quorate
  # On a second volume, so that empty data volumes never found another cluster.
  QUORATE_MEMBERS_FILE: /etc/quorate/state/members
  QUORATE_CLUSTER: n1=n1:2380,n2=n2:2380,n3=n3:2380
  QUORATE_LISTEN_CLIENT: 0.0.0.0:2379
  QUORATE_LISTEN_REDIS: 0.0.0.0:6379
  QUORATE_LISTEN_PEER: 0.0.0.0:2380
  QUORATE_TRUST_CLIENT_NETWORK: "true"
  QUORATE_TRUST_PEER_NETWORK: "true"

services:
  n1:
    <<: *node
    environment: {<<: *settings, QUORATE_NAME: n1}
    ports: ["127.0.0.1:2379:2379", "127.0.0.1:6379:6379"]
    volumes: ["n1:/var/lib/quorate", "n1-state:/etc/quorate/state"]
  n2:
    <<: *node
    environment: {<<: *settings, QUORATE_NAME: n2}
    ports: ["127.0.0.1:2380:2379", "127.0.0.1:6380:6379"]
    volumes: ["n2:/var/lib/quorate", "n2-state:/etc/quorate/state"]
  n3:
    <<: *node
    environment: {<<: *settings, QUORATE_NAME: n3}
    ports: ["127.0.0.1:2381:2379", "127.0.0.1:6381:6379"]
    volumes: ["n3:/var/lib/quorate", "n3-state:/etc/quorate/state"]

volumes: {n1: {}, n2: {}, n3: {}, n1-state: {}, n2-state: {}, n3-state: {}}
