title: A wrong clock on one machine does no harm
description: One more instance runs for a while. Its clock is an hour ahead. This needs the program faketime.
configuration:
  url: { type: env, key: URL, default: "http://127.0.0.1:8080/" }           # what users need
  command: { type: env, key: COMMAND }                                      # starts the instance
  seconds: { type: env, key: DURATION, default: "15" }                       # how long it runs
  timeout: { type: env, key: TIMEOUT, default: "2" }                        # how long users wait, in seconds
steady-state-hypothesis:
  title: Users get a response in time
  probes:
    - { type: probe, name: response, tolerance: 200, provider: { type: http, url: "${url}", timeout: "${timeout}" } }
method:
  - type: action
    name: run an instance with a wrong clock
    provider:
      type: process
      path: sh
      # 124 means that it ran until its time was over.
      arguments: ["-c", "timeout ${seconds} faketime -f +1h sh -c 'exec ${command}'; test $? = 124"]
      timeout: 600
runtime: { hypothesis: { strategy: continuously } }
