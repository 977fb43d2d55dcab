# Jobs with retries in RQ, while the worker crashes at each of its requests. See README.md.
suite: rq-crashes
about: RQ loses a job if its worker crashes right after taking it

runs:
  - name: queue
    target:
      type: command
      options:
        version: [python3, -c, "import rq; print('RQ', rq.VERSION)"]
        install: pip install rq==1.14.1 redis==4.5.5 && apt-get install redis-server
        groups:
          redis:
            command: [redis-server, --bind, "{{node.host}}", --port, "{{node.port}}", --save, "", --protected-mode, "no"]
          worker:
            command: [python3, "{{suite.dir}}/worker.py", "redis://{{redis.addr}}"]
            ready: { log: Listening on }
            needs: [redis]
        client: { group: redis, adapter: [python3, "{{suite.dir}}/jobs.py"], operations: [enqueue, dequeue] }
    workload: { type: queue, keys: 1, enqueue_share: 0.3 }
    clients: 2
    rate: 20
    time: 25s
    timeout: 5s
    ready: 60s
    recovery: 30s
    evidence: { concurrency: 1 }   # the clients' calls are too short to overlap
    nemesis: [{ type: crash-point, requests: all, nodes: worker }]
