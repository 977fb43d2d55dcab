# Tutorial: a server that is correct until it is killed.
suite: harder
about: a server that acknowledges writes before they are on disk
defaults:
  target:
    type: command
    options:
      command: [python3, "{{suite.dir}}/server.py", "{{node.addr}}", "{{data_dir}}", --lazy]
      client:
        adapter: [python3, "{{suite.dir}}/../adapters/client.py"]
        operations: [read, write, cas]
  workload: { type: register, keys: 2, operations_per_key: 1000 }   # always the same two keys
  nodes: 1
  clients: 4
  rate: 80
  time: 10s
runs:
  - name: calm
    nemesis: none
  - name: broken
    nemesis:
      faults: [pause, kill]
      quiet: 1s..1500ms     # time without faults, as Python needs time to start again
      hold: 200ms..400ms
