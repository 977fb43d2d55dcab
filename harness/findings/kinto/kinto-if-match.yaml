# Clients update records of Kinto with If-Match. There are no faults. See README.md.
suite: kinto-if-match
about: Kinto accepts two concurrent writes with the same If-Match

defaults:
  target:
    type: command
    options: &options
      version: [python3, -c, "from importlib.metadata import version; print('Kinto', version('kinto'))"]
      install: pip install 'kinto[postgresql]==26.5.0' && apt-get install postgresql
      groups:
        db: &db
          command: ["{{suite.dir}}/../postgres/serve.sh", "{{node.host}}", "{{node.port}}"]
          ready: { command: [pg_isready, -h, "{{node.host}}", -p, "{{node.port}}"] }
          stop: { signal: INT }
        app: &app
          command: [python3, "{{suite.dir}}/server.py", "{{node.addr}}", "postgresql://tribunal@{{db.addr}}/postgres"]
          env: { KINTO_FIX: "0" }
          needs: [db]
      client:
        group: app
        http:
          resource:
            path: "/v1/buckets/b/collections/c/records/{{id}}"
            body: { data: { value: "{{value}}" } }
  workload: resource
  clients: 4
  rate: 100
  time: 10s
  timeout: 10s
  ready: 60s
  nemesis: []

runs:
  - name: concurrent-updates
    expect: [not-linearizable]
    finding:
      source: Kinto/kinto#1407 (2017)
      says: "{version}: two concurrent writes with the same If-Match both succeed, and one of them is lost."

  # Control: the same load, but a write locks its record before Kinto reads it.
  - name: control-patched
    target:
      type: command
      options:
        <<: *options
        groups:
          db: *db
          app: { <<: *app, env: { KINTO_FIX: "1" } }
    expect: valid
