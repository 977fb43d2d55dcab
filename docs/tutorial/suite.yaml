# A key-value server in Python that loses updates, and the fixed server.
#
#   tribunal run docs/tutorial/suite.yaml
#
# docs/how-to/your-system.md explains the fields.
suite: tutorial
about: a key-value server in Python that loses updates, and its fixed version
defaults:
  workload: register
  nodes: 1
  clients: 6
  rate: 300
  time: 8s
runs:
  - name: lost-update
    target:
      type: command
      options: &server
        command: [python3, "{{suite.dir}}/server.py", "{{node.addr}}", "{{data_dir}}"]
        client:
          adapter: [python3, "{{suite.dir}}/../adapters/client.py"]
          operations: [read, write, cas]
    expect: [stale-read, not-linearizable]   # one of them must be found; without this line, the run fails
  - name: mended
    target:
      type: command
      options:
        <<: *server
        command: [python3, "{{suite.dir}}/server.py", "{{node.addr}}", "{{data_dir}}", --fixed]
    nemesis:
      faults: [pause, kill]
      quiet: 800ms..1200ms   # time without faults, as Python needs time to start again
      hold: 200ms..500ms
