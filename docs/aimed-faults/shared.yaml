# The runs `not-exclusive` and `stale-file` have bugs, and fail.
suite: shared
about: file locks and SQLite in three processes that share a directory
defaults: { nodes: 3, clients: 6, time: 20s }
runs:
  - name: flock
    target:
      type: embedded
      options: { command: [python3, "{{suite.dir}}/flock.py", LOCK_EX], operations: [try-acquire, release] }
    workload: mutex
    timeout: 300ms  # calls to a paused node time out
    nemesis: [kill, pause]
  - name: not-exclusive
    target:
      type: embedded
      options: { command: [python3, "{{suite.dir}}/flock.py", LOCK_SH], operations: [try-acquire, release] }
    workload: mutex
    nemesis: [kill, pause]
  - name: stale-file
    target:
      type: embedded
      options: { command: [python3, "{{suite.dir}}/flock.py", O_EXCL], operations: [try-acquire, release] }
    workload: mutex
    nemesis: [kill]
    recovery: 4s
  - name: sqlite
    target:
      type: embedded
      options: { command: [python3, "{{suite.dir}}/sqlite.py", WAL, NORMAL], operations: [read, write, cas] }
    workload: register
    nemesis: [crash-point]
