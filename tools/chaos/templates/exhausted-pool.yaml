title: A slow dependency does not block the pages that work without it
description: Users keep all connections to a dependency busy, because each response takes 20 seconds.
configuration:
  url: { type: env, key: URL, default: "http://127.0.0.1:8080/" }           # a page that needs no dependency
  busy: { type: env, key: BUSY }                                            # a page that needs it
  users: { type: env, key: USERS, default: "50" }                            # more than the pool has connections
  proxy: { type: env, key: PROXY, default: "http://127.0.0.1:8474/proxies/db" } # in front of the dependency
  seconds: { type: env, key: DURATION, default: "10" }                       # how long it is slow
  timeout: { type: env, key: TIMEOUT, default: "2" }                        # how long users wait, in seconds
steady-state-hypothesis:
  title: Users of other pages get a response in time
  probes:
    - { type: probe, name: response, tolerance: 200, provider: { type: http, url: "${url}", timeout: "${timeout}" } }
method:
  - type: action
    name: delay all responses of the dependency
    provider:
      type: http
      method: POST
      url: ${proxy}/toxics
      headers: { Content-Type: application/json }
      arguments: { name: experiment, type: latency, attributes: { latency: 20000 } }
  - type: action
    name: let users fill the pool
    provider:
      type: process
      path: sh
      # Users try again, also if the service refuses them early.
      arguments:
        - -c
        - >-
          seq ${users} | xargs -P ${users} -I{} timeout ${seconds}
          sh -c 'while :; do curl -s -o /dev/null "${busy}"; sleep 0.1; done'; true
      timeout: 600
rollbacks:
  - { type: action, name: repair it, provider: { type: http, method: DELETE, url: "${proxy}/toxics/experiment" } }
runtime: { hypothesis: { strategy: continuously } }
