# A causal store whose clients carry their session in a cookie: see docs/how-to/causal-store.md.
suite: causal-store
runs:
  - name: sessions
    target:
      type: command
      options:
        command: [python3, "{{suite.dir}}/store.py", "{{node.id}}", "{{node.addr}}", "{{peers:$addr}}"]
        client:
          http:
            login: []     # each client keeps its cookies
            operations:
              read: { method: GET, path: "/kv/{{key}}", value: /value, fail: [503] }
              write: { method: PUT, path: "/kv/{{key}}", body: '{"value": {{json:value}}}', fail: [503] }
    workload: causal
    nodes: 3
    nemesis: auto
