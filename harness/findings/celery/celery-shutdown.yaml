# A Celery worker gets SIGTERM during a long job, and SIGKILL when its grace period ends. See README.md.
suite: celery-shutdown
about: Celery on Redis loses a job that it never started if a worker is killed during its warm shutdown

defaults:
  target:
    type: command
    options: &options
      version: [python3, -c, "import celery; print('Celery', celery.__version__)"]
      install: pip install 'celery[redis]==5.7.0' kombu==5.7.0
      groups:
        redis: { system: redis }
        worker: &worker
          command: [python3, -m, celery, -A, tasks, worker, -c3, -linfo, --without-mingle]
          env: &env { BROKER: "{{redis.url}}", PYTHONPATH: "{{suite.dir}}", LONG_JOB_SECONDS: "600" }
          ready: { log: " ready." }
          needs: [redis]
      client:
        group: redis
        adapter: [env, "PYTHONPATH={{suite.dir}}/../../../docs/models", python3, "{{suite.dir}}/jobs.py"]
        operations: [add, members]
  workload: { type: set, eventual: true }
  clients: 2
  rate: 8
  time: 35s
  timeout: 10s
  ready: 60s
  recovery: 30s
  evidence: { concurrency: 1 }   # the clients' calls are too short to overlap
  nemesis:
    schedule:
      - { at: 3s, hold: 1s, type: terminate, nodes: worker }
      - { at: 15s, hold: 1s, type: terminate, nodes: worker }
      - { at: 27s, hold: 1s, type: terminate, nodes: worker }

runs:
  - name: killed-during-shutdown
    expect: [lost-job]
    finding:
      source: not yet confirmed by its authors; related to celery#4354
      says: "{version}: a worker that is killed during its warm shutdown loses a job that it never started."

  # Control: the same faults, but the worker reads the pending reply when it stops consuming.
  - name: control-patched
    target:
      type: command
      options:
        <<: *options
        groups:
          redis: { system: redis }
          worker: { <<: *worker, env: { <<: *env, PATCHED: "1" } }
    expect: valid
