# Two front ends and a store: nodes of two kinds.
#
#   tribunal run docs/tutorial/groups.yaml
#
# docs/reference/command.md explains the fields.
suite: tutorial-groups
about: two front ends that pass requests on to a store
defaults:
  workload: register
  clients: 6
  rate: 200
  time: 6s
  timeout: 1500ms
runs:
  - name: mended
    target:
      type: command
      options: &shop
        groups:
          api:
            command: [python3, "{{suite.dir}}/front.py", "{{node.addr}}", "{{store}}"]
            count: 2
            needs: [store]
          store:
            command: [python3, "{{suite.dir}}/server.py", "{{node.addr}}", "{{data_dir}}", --fixed]
        client:
          group: api
          http:
            operations:
              read: { method: GET, path: "/{{key}}", absent: [404], value: "" }
              write: { method: PUT, path: "/{{key}}", body: "{{value}}" }
              cas: { method: POST, path: "/{{key}}", body: "{{from}} {{to}}", refused: [409] }
    nemesis:
      faults:
        - { type: kill, nodes: store }
        - { type: partition, between: [api, store] }
      quiet: 600ms..900ms
      hold: 300ms..600ms
  - name: lost-update
    target:
      type: command
      options:
        <<: *shop
        groups:
          api:
            command: [python3, "{{suite.dir}}/front.py", "{{node.addr}}", "{{store}}"]
            count: 2
            needs: [store]
          store:
            command: [python3, "{{suite.dir}}/server.py", "{{node.addr}}", "{{data_dir}}"]
    expect: [stale-read, not-linearizable]
