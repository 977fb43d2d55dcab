# A causal store whose clients carry their session in a cookie: see docs/how-to/causal-store.md.
suite: causal-store
runs:
  - name: sessions
    target:
      type: command
      options:
        command: [python3, "{{suite.dir}}/store.py", "{{node.id}}", "{{node.addr}}", "{{peers:$addr}}"]
        client: { adapter: [python3, "{{suite.dir}}/client.py"], operations: [read, write] }
    workload: causal
    nodes: 3
    nemesis: auto
