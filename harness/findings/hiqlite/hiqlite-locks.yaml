# hiqlite is an embedded, replicated SQLite database for Rust. While a client holds one of its locks, "other
# locks will have to wait" (https://docs.rs/hiqlite/0.15.3/hiqlite/struct.Client.html). But a partitioned node
# grants locks on its own. Found by Tribunal and not yet confirmed by its authors. See
# harness/findings/hiqlite/README.md for the cause and a standalone reproducer.
suite: hiqlite-locks
about: hiqlite gives one lock to two clients

defaults:
  target:
    type: command
    options:
      version: [hiqlite-app, --version]
      install: "cargo install --path harness/findings/hiqlite/app # in a clone of the source code of Tribunal"
      # A small application that exposes these locks over HTTP.
      command: [hiqlite-app, "{{node.index}}", "{{node.addr}}", immediate, "10000", "{{cluster:$host}}"]
      ready: { http: "http://{{node.addr}}/ready" }
      client:
        http:
          operations:
            try-acquire: { method: POST, path: "/locks/{{key}}/{{process}}", fail: [409] }
            release: { method: DELETE, path: "/locks/{{key}}/{{process}}", fail: [410] }
  fabric: switch
  nodes: 3
  timeout: 20s
  ready: 60s
  recovery: 30s

runs:
  # A client at n1 holds the lock for longer than one lease of 10 s, as hiqlite renews it. Another client
  # waits at n2. Then n2 is partitioned.
  - name: cut-off
    workload: { type: mutex, locks: 1, hold: 14s..15s, stranger_share: 0, abandon_share: 0 }
    clients: 2
    time: 16s
    nemesis:
      schedule:
        - { at: 1s, hold: 14s, type: partition, shape: [[n1, n3], [n2]] }
    expect: [double-hold]
    finding:
      source: found by Tribunal, not yet confirmed by its authors
      says: >-
        {version}: a node that is cut off gives a waiting client a lock that another client holds and renews.

  # Control: many clients at all nodes, and no fault.
  - name: control-no-fault
    workload: { type: mutex, locks: 4, hold: 100ms..1s, stranger_share: 0, abandon_share: 0 }
    clients: 12
    time: 20s
    evidence: { final_reads: 0 }    # a client that waited until the end may still have the lock
    expect: valid
