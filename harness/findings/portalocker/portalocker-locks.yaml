suite: portalocker-locks
about: whether portalocker's TemporaryFileLock excludes other processes
runs:
  - name: mutex
    target:
      type: embedded
      options:
        command: [python3, "{{suite.dir}}/locks.py"]
        env: { PYTHONPATH: "{{suite.dir}}/../../../docs/models" }
        operations: [try-acquire, release]
    nodes: 4
    clients: 4
    workload: mutex
    nemesis: [kill, pause]
    time: 20s
