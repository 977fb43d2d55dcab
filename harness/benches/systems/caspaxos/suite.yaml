suite: caspaxos
runs:
  - target:
      type: command
      options:
        command: [python3, -SB, "{{suite.dir}}/caspaxos.py", "{{node.id}}", "{{node.addr}}", "{{peers}}"]
        env: { BUG: "{{env.BUG}}", PYTHONPATH: "{{suite.dir}}/.." }
        client:
          http:
            operations:
              read:  { method: GET,  path: "/read/{{key}}", value: "", fail: [503] }
              write: { method: POST, path: "/write/{{key}}", body: "{{json:value}}", fail: [503] }
              cas:   { method: POST, path: "/cas/{{key}}", body: "[{{json:from}}, {{json:to}}]", fail: [409, 503] }
    workload: register
    nodes: 3
    nemesis: auto
