# A lock server of one's own. docs/how-to/locks.md explains it.
#
#   tribunal run docs/locks/suite.yaml
suite: locks
about: a lock server in Python that knows only "take it if it is free" and "release"
defaults:
  workload: mutex
  nodes: 1
  time: 10s
  nemesis: [hold, pause]     # pause a client that holds a lock, or the server
runs:
  - name: careful
    target:
      type: command
      options: &server
        command: [python3, "{{suite.dir}}/server.py", "{{node.addr}}"]
        client:
          http:
            operations: &operations
              try-acquire: { method: POST, path: "/{{key}}?owner={{process}}", value: "", fail: [409] }
              release: { method: DELETE, path: "/{{key}}?owner={{process}}", fail: [409] }
  - name: careless           # its release does not check the owner
    target:
      type: command
      options:
        <<: *server
        command: [python3, "{{suite.dir}}/server.py", "{{node.addr}}", --careless]
  - name: fenced             # with fencing tokens, and a file that checks them
    workload: fenced-mutex
    target:
      type: command
      options:
        command: [python3, "{{suite.dir}}/server.py", "{{node.addr}}", --fenced]
        client:
          http:
            operations:
              <<: *operations
              guarded-write: { method: PUT, path: "/{{key}}?token={{value.token}}", fail: [409] }
