# A server whose mistake only its own assertion sees: see ../how-to/assertions.md.
suite: assertions
runs:
  - name: audit-log
    target:
      type: command
      options:
        command: [python3, "{{suite.dir}}/server.py", "{{node.addr}}"]
        ready: assertions
        client: { http: { operations: {
          read: { method: GET, path: "/{{key}}", absent: [404], value: "" },
          write: { method: PUT, path: "/{{key}}", body: "{{value}}" } } } }
    workload: register
    nodes: 1
    time: 3s
