# A lock service with a queue, leases and fencing tokens: see docs/how-to/lock-service.md.
suite: lock-service
runs:
  - name: locks
    target:
      type: command
      options:
        command: [python3, "{{suite.dir}}/service.py", "{{node.addr}}"]
        client:
          adapter: [python3, "{{suite.dir}}/client.py"]
          operations: [request, acquire, guarded-write, renew, release]
    workload: lock
    nodes: 1
    timeout: 2s     # an acquire waits for up to 1 s
    nemesis: auto
