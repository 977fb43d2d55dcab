suite: causalkv
runs:
  - target:
      type: command
      options:
        command: [python3, -SB, "{{suite.dir}}/causalkv.py", "{{node.id}}", "{{node.addr}}", "{{peers}}"]
        env: { BUG: "{{env.BUG}}", PYTHONPATH: "{{suite.dir}}/.." }
        client:
          http:
            login: []  # keeps the cookie `session`
            operations:
              read:  { method: GET,  path: "/read/{{key}}", value: "", fail: [503] }
              write: { method: POST, path: "/write/{{key}}", body: "{{json:value}}", fail: [503] }
              delete: { method: POST, path: "/delete/{{key}}", fail: [503] }
    workload: { type: causal, value_bytes: 64000 }
    nodes: 3
    nemesis: auto
