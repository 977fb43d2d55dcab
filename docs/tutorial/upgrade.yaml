# Upgrades while clients go on: the new version of the tutorial's server writes files that the old one
# misreads, which shows when a node goes back.
#
#   tribunal run docs/tutorial/upgrade.yaml
#
# docs/how-to/upgrades.md explains the fault.
suite: tutorial-upgrade
about: a server whose new version cannot be taken back
defaults:
  workload: register
  nodes: 1
  clients: 4
  rate: 200
  time: 8s
  target:
    type: command
    options:
      command: [python3, "{{suite.dir}}/server.py", "{{node.addr}}", "{{data_dir}}", --fixed, --format, "{{version}}"]
      client:
        http:
          operations:
            read: { method: GET, path: "/{{key}}", absent: [404], value: "" }
            write: { method: PUT, path: "/{{key}}", body: "{{value}}" }
            cas: { method: POST, path: "/{{key}}", body: "{{from}} {{to}}", refused: [409] }
  versions: { old: "1", new: "2" }
runs:
  - name: upgrade
    nemesis: [{ type: upgrade, downgrade: false }]
  - name: and-back
    nemesis: [upgrade]
    expect: [phantom-read, not-linearizable]
