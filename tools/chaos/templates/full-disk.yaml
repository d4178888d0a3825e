title: The service survives a full disk
description: A file fills the disk for a while. Everything else on this disk is affected, too.
configuration:
  url: { type: env, key: URL, default: "http://127.0.0.1:8080/" }           # what users need
  directory: { type: env, key: DIRECTORY }                                  # on the disk, such as the one with the data
  left: { type: env, key: LEFT_MB, default: "1" }                            # how much stays free
  seconds: { type: env, key: DURATION, default: "10" }                       # for the lack, and for the recovery
  timeout: { type: env, key: TIMEOUT, default: "2" }                        # how long users wait, in seconds
steady-state-hypothesis:
  title: Users get a response in time
  probes:
    - { type: probe, name: response, tolerance: 200, provider: { type: http, url: "${url}", timeout: "${timeout}" } }
method:
  - type: action
    name: fill the disk
    pauses: { after: "${seconds}" }
    provider:
      type: process
      path: sh
      arguments:
        - -ec
        - |
          size=$(df -Pm '${directory}' | awk 'END { print $4 - ${left} }')
          test $size -gt 0 || size=1  # it is full already
          fallocate -l ${size}M '${directory}/full-disk-experiment'
      timeout: 60
  - type: action
    name: delete the file
    pauses: { after: "${seconds}" }
    provider: &delete { type: process, path: rm, arguments: ["-f", "${directory}/full-disk-experiment"] }
rollbacks:
  - { type: action, name: make sure that the file is gone, provider: *delete }
runtime: { hypothesis: { strategy: continuously } }
