title: The service recovers from a lack of file descriptors
description: For a while, the process can open no further files or connections.
configuration:
  url: { type: env, key: URL, default: "http://127.0.0.1:8080/" }           # what users need
  pid: { type: env, key: PID }                                              # the process
  normal: { type: env, key: LIMIT, default: "1024" }                        # its usual limit
  seconds: { type: env, key: DURATION, default: "10" }                       # for the lack, and for the recovery
  timeout: { type: env, key: TIMEOUT, default: "2" }                        # how long users wait, in seconds
steady-state-hypothesis:
  title: Users get a response in time
  probes:
    - { type: probe, name: response, tolerance: 200, provider: { type: http, url: "${url}", timeout: "${timeout}" } }
method:
  - type: action
    name: allow no further descriptors
    provider: { type: process, path: prlimit, arguments: ["--pid", "${pid}", "--nofile=3:"] }
  - type: action
    name: let 20 users try
    pauses: { after: "${seconds}" }
    provider:
      type: process
      path: sh
      arguments: ["-c", "seq 20 | xargs -P 20 -I{} curl -s -o /dev/null --max-time 1 '${url}'; true"]
      timeout: 60
  - type: action
    name: restore the limit
    pauses: { after: "${seconds}" }
    provider: &restore { type: process, path: prlimit, arguments: ["--pid", "${pid}", "--nofile=${normal}:"] }
rollbacks:
  - { type: action, name: make sure that the limit is restored, provider: *restore }
