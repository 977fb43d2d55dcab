# A key-value server on HashiCorp's Raft library. See README.md.
suite: hashicorp-raft
about: HashiCorp Raft stalls after a leadership transfer

defaults:
  target:
    type: command
    options:
      install: harness/findings/hashicorp-raft/build.sh ~/.local/bin
      command: [hashicorp-raft-kv, -id, "{{node.id}}", -listen, "{{node.addr}}", -cluster, "{{cluster}}"]
      ready: { http: "http://{{node.addr}}/status" }
      status_http: { url: "http://{{node.addr}}/status" }
      client:
        http:
          operations:
            read: { method: GET, path: "/kv/{{key}}", absent: [404], value: /value, fail: [421, 423] }
            write: { method: PUT, path: "/kv/{{key}}", body: '{"value": {{json:value}}}', fail: [421, 423] }
            cas: { method: POST, path: "/kv/{{key}}", body: '{"from": {{json:from}}, "value": {{json:to}}}', fail: [409, 421, 423] }
  workload: register
  nodes: 3

runs:
  # For `tribunal search`. It knows none of the bugs.
  - name: general
    nemesis:
      - auto
      - &transfer { type: command, name: transfer, impact: routine, nodes: leader, inject: [curl, -fsSm3, -XPOST, "http://{{node.addr}}/transfer"] }
      - { type: command, name: snapshot, impact: routine, nodes: one, inject: [curl, -fsSm3, -XPOST, "http://{{node.addr}}/snapshot"] }

  - name: stall
    time: 15s
    clients: 30
    nemesis:
      faults: [*transfer]
      quiet: 20ms
      hold: 20ms
      schedule: &slow-followers
        - { at: 1s, hold: 2s, type: slow-fsync, nodes: followers, by: 150ms..300ms }
        - { at: 2500ms, hold: 1s, type: partition, shape: primaries }
        - { at: 5s, hold: 2s, type: slow-fsync, nodes: followers, by: 150ms..300ms }
        - { at: 6500ms, hold: 1s, type: partition, shape: primaries }
        - { at: 9s, hold: 2s, type: slow-fsync, nodes: followers, by: 150ms..300ms }
        - { at: 10500ms, hold: 1s, type: partition, shape: primaries }
  - name: stall-control
    time: 15s
    clients: 30
    nemesis: { schedule: *slow-followers }
