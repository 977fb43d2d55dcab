suite: filelock-async
about: whether filelock's AsyncFileLock survives waits and cancellations
runs:
  - name: mutex
    target:
      type: embedded
      options:
        command: [python3, "{{suite.dir}}/locks.py"]
        env: { PYTHONPATH: "{{suite.dir}}/../../../docs/models" }
        operations: [try-acquire, release]
        supports: [share, cancel, wait]
    nodes: 2
    workload: mutex
    nemesis: auto
