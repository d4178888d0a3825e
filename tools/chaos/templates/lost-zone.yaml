title: Users do not notice that a zone is lost
description: All instances and dependencies in one zone are gone at the same moment.
configuration:
  url: { type: env, key: URL, default: "http://127.0.0.1:8080/" }           # the load balancer
  api: { type: env, key: API, default: "http://127.0.0.1:8474" }            # of `quorate chaos`
  zone: { type: env, key: ZONE }                                            # its proxies in front of the zone: "web1 db1"
  seconds: { type: env, key: DURATION, default: "10" }                       # for the loss, and for the return
  timeout: { type: env, key: TIMEOUT, default: "2" }                        # how long users wait, in seconds
steady-state-hypothesis:
  title: Each request gets a response in time
  probes:
    - { type: probe, name: response, tolerance: 200, provider: { type: http, url: "${url}", timeout: "${timeout}" } }
method:
  - type: action
    name: close all connections to the zone
    pauses: { after: "${seconds}" }
    provider:
      type: process
      path: sh
      arguments: ["-ec", "for name in ${zone}; do curl -fsS '${api}/proxies/'$name -d '{\"enabled\": false}'; done"]
  - type: action
    name: bring the zone back
    pauses: { after: "${seconds}" }
    provider: &back
      type: process
      path: sh
      arguments: ["-ec", "for name in ${zone}; do curl -fsS '${api}/proxies/'$name -d '{\"enabled\": true}'; done"]
rollbacks:
  - { type: action, name: make sure that the zone is back, provider: *back }
runtime: { hypothesis: { strategy: continuously, frequency: 0.1 } }
