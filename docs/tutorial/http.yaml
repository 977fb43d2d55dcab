# The tutorial's server without an adapter: this suite describes its HTTP interface.
#
#   tribunal run docs/tutorial/http.yaml
suite: tutorial-http
about: the tutorial's server, tested through its HTTP interface
runs:
  - name: lost-update
    workload: register
    nodes: 1
    clients: 8
    rate: 300
    time: 6s
    expect: [stale-read, not-linearizable]
    target:
      type: command
      options:
        command: [python3, "{{suite.dir}}/server.py", "{{node.addr}}", "{{data_dir}}"]
        client:
          http:
            operations:
              read: { method: GET, path: "/{{key}}", absent: [404], value: "" }
              write: { method: PUT, path: "/{{key}}", body: "{{value}}" }
              cas: { method: POST, path: "/{{key}}", body: "{{from}} {{to}}", refused: [409] }
