suite: rq-jobs
about: RQ loses a job if its worker crashes right after taking it
runs:
  - name: jobs
    target:
      type: command
      options:
        groups:
          redis: { system: redis }
          worker: { command: [python3, "{{suite.dir}}/worker.py", "{{redis.url}}"], ready: { log: Listening on }, needs: [redis] }
        client:
          group: redis
          adapter: [env, "PYTHONPATH={{suite.dir}}/../../../docs/models", python3, "{{suite.dir}}/adapter.py"]
          operations: [add, members]
    workload: { type: set, eventual: true }
    time: 25s
    nemesis: [{ type: crash-point, requests: all, nodes: worker }]
