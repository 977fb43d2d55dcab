# Tutorial: find a bug in a key-value server.
suite: first
about: a key-value server in Python with an unknown bug
runs:
  - name: kv
    target:
      type: command
      options:
        command: [python3, "{{suite.dir}}/server.py", "{{node.addr}}", "{{data_dir}}"]
        client:
          adapter: [python3, "{{suite.dir}}/../adapters/client.py"]
          operations: [read, write, cas]
    workload: register
    nodes: 1
    clients: 6
    rate: 300
    time: 6s
