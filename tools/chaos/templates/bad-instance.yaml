title: Users do not notice that one instance is broken
description: One of several instances accepts connections, and never responds.
configuration:
  url: { type: env, key: URL, default: "http://127.0.0.1:8080/" }           # the load balancer
  proxy: { type: env, key: PROXY, default: "http://127.0.0.1:8474/proxies/web1" } # in front of one instance
  seconds: { type: env, key: DURATION, default: "10" }                       # how long it is silent
  timeout: { type: env, key: TIMEOUT, default: "2" }                        # how long users wait, in seconds
steady-state-hypothesis:
  title: Each request gets a response in time
  probes:
    - { type: probe, name: response, tolerance: 200, provider: { type: http, url: "${url}", timeout: "${timeout}" } }
method:
  - type: action
    name: silence one instance
    pauses: { after: "${seconds}" }
    provider:
      type: http
      method: POST
      url: ${proxy}/toxics
      headers: { Content-Type: application/json }
      arguments: { name: experiment, type: timeout, attributes: { timeout: 0 } }
rollbacks:
  - { type: action, name: repair it, provider: { type: http, method: DELETE, url: "${proxy}/toxics/experiment" } }
runtime: { hypothesis: { strategy: continuously, frequency: 0.1 } }
