title: The service recovers by itself after an outage
description: A dependency is down for a while. When it returns, all callers return at the same moment.
configuration:
  url: { type: env, key: URL, default: "http://127.0.0.1:8080/" }           # what users need
  proxy: { type: env, key: PROXY, default: "http://127.0.0.1:8474/proxies/db" } # in front of the dependency
  seconds: { type: env, key: DURATION, default: "10" }                       # for the outage, and for the recovery
  timeout: { type: env, key: TIMEOUT, default: "2" }                        # how long users wait, in seconds
steady-state-hypothesis:
  title: Users get a response in time
  probes:
    - { type: probe, name: response, tolerance: 200, provider: { type: http, url: "${url}", timeout: "${timeout}" } }
method:
  - type: action
    name: let 20 callers call all the time
    background: true
    provider:
      type: process
      path: sh
      arguments:
        - -c
        - |
          # The callers end with this shell, however it ends.
          call() { while kill -0 $$; do curl -s --max-time ${timeout} '${url}'; sleep 0.1; done; }
          for caller in $(seq 20); do call >/dev/null 2>&1 & done
          sleep ${seconds}; sleep ${seconds}
      timeout: 600
  - type: action
    name: take the dependency away
    pauses: { after: "${seconds}" }
    provider:
      type: http
      method: POST
      url: ${proxy}
      headers: { Content-Type: application/json }
      arguments: { enabled: false }
  - type: action
    name: bring it back
    pauses: { after: "${seconds}" }
    provider: &back
      type: http
      method: POST
      url: ${proxy}
      headers: { Content-Type: application/json }
      arguments: { enabled: true }
rollbacks:
  - { type: action, name: repair it, provider: *back }
