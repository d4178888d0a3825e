title: The service survives malformed messages
description: About one of 100 bytes that a client sends has a wrong bit.
configuration:
  url: { type: env, key: URL, default: "http://127.0.0.1:8080/" }           # directly, without the proxy
  proxy: { type: env, key: PROXY, default: "http://127.0.0.1:8474/proxies/web" } # in front of the same service
  proxied: { type: env, key: PROXIED, default: "http://127.0.0.1:9001/" }   # the same page through the proxy
  timeout: { type: env, key: TIMEOUT, default: "2" }                        # how long users wait, in seconds
steady-state-hypothesis:
  title: Other users still get their responses
  probes:
    - { type: probe, name: response, tolerance: 200, provider: { type: http, url: "${url}", timeout: "${timeout}" } }
method:
  - type: action
    name: damage requests
    provider:
      type: http
      method: POST
      url: ${proxy}/toxics
      headers: { Content-Type: application/json }
      arguments: { name: experiment, type: corrupt, stream: upstream, attributes: { bytes: 100 } }
  - type: action
    name: send 100 damaged requests
    provider:
      type: process
      path: sh
      arguments: ["-c", "seq 100 | xargs -P 20 -I{} curl -s -o /dev/null --max-time 1 '${proxied}'; true"]
      timeout: 60
rollbacks:
  - { type: action, name: repair it, provider: { type: http, method: DELETE, url: "${proxy}/toxics/experiment" } }
runtime: { hypothesis: { strategy: continuously } }
