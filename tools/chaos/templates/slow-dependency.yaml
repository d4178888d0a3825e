title: The service stays available while a dependency is slow
description: Every response of the dependency arrives a second later.
configuration:
  url: { type: env, key: URL, default: "http://127.0.0.1:8080/" }           # what users need
  proxy: { type: env, key: PROXY, default: "http://127.0.0.1:8474/proxies/db" } # in front of the dependency
  seconds: { type: env, key: DURATION, default: "5" }                        # how long it is slow
  timeout: { type: env, key: TIMEOUT, default: "2" }                        # how long users wait, in seconds
steady-state-hypothesis:
  title: Users get a response in time
  probes:
    - { type: probe, name: response, tolerance: 200, provider: { type: http, url: "${url}", timeout: "${timeout}" } }
method:
  - type: action
    name: slow down the dependency
    pauses: { after: "${seconds}" }
    provider:
      type: http
      method: POST
      url: ${proxy}/toxics
      headers: { Content-Type: application/json }
      arguments: { name: experiment, type: latency, attributes: { latency: 1000 } }
rollbacks:
  - { type: action, name: repair it, provider: { type: http, method: DELETE, url: "${proxy}/toxics/experiment" } }
runtime: { hypothesis: { strategy: continuously, frequency: 0.2 } }
