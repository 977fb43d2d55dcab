suite: lockd
runs:
  - target:
      type: command
      options:
        command: [python3, -SB, "{{suite.dir}}/lockd.py", "{{node.addr}}"]
        env: { BUG: "{{env.BUG}}", PYTHONPATH: "{{suite.dir}}/.." }
        client:
          http:
            operations:
              request:       { method: POST, path: "/request/{{key}}/{{process}}", value: "" }
              acquire:       { method: POST, path: "/acquire/{{key}}/{{process}}", value: "", fail: [409] }
              try-acquire:   { method: POST, path: "/try-acquire/{{key}}/{{process}}", value: "", fail: [409] }
              renew:         { method: POST, path: "/renew/{{key}}/{{process}}", body: "{{json:value}}", value: "", fail: [409] }
              release:       { method: POST, path: "/release/{{key}}/{{process}}", body: "{{json:value}}", fail: [409] }
              guarded-write: { method: POST, path: "/guarded-write/{{key}}/{{process}}", body: "{{json:value}}", fail: [409] }
    workload: lock
    nodes: 1
    nemesis: auto
