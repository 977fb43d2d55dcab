# A race that a computer with nothing else to do does not show: ../how-to/deterministic.md, "Races".
suite: hurry
about: a server that expects its other thread to be quick

runs:
  - name: kv
    workload: { type: register, keys: 2, operations_per_key: 5000 }
    nodes: 1
    clients: 8
    rate: 300
    time: 6s
    target:
      type: command
      options:
        command: ["{{suite.dir}}/../../target/hurry", "{{node.addr}}"]
        install: rustc -O docs/deterministic/hurry.rs --out-dir target
        client:
          http:
            operations:
              read: { method: GET, path: "/{{key}}", absent: [404], value: "" }
              write: { method: PUT, path: "/{{key}}", body: "{{value}}" }
