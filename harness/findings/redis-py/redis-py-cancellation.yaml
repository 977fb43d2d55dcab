suite: redis-py-cancellation
about: whether redis.asyncio survives cancelled calls
defaults:
  nemesis: auto
runs:
  - name: register
    target:
      type: command
      options:
        groups: { store: { system: redis } }
        client:
          adapter: [python3, "{{suite.dir}}/registers.py"]
          env: &env { PYTHONPATH: "{{suite.dir}}/../../../docs/models" }
          operations: [read, write]
          supports: [share, cancel]
    workload: register
  - name: lock
    target:
      type: command
      options:
        groups: { store: { system: redis } }
        client:
          adapter: [python3, "{{suite.dir}}/async_lock.py"]
          env: *env
          operations: [try-acquire, release]
          # A cancelled request may keep its lock, in every release.
          supports: [share, wait, { cancel: [release] }]
    workload: { type: mutex, held_until: release }
