# fjall is an embedded key-value store for Rust. Its optimistic transactions are "serializable"
# (https://docs.rs/fjall/3.1.13/fjall/). But if a transaction reads only the size of a record, fjall misses
# conflicting writes to that record. See harness/findings/fjall/README.md for the cause and a standalone
# reproducer.
suite: fjall-size-of
about: fjall's transactions are not serializable if they ask for the size of a record

defaults:
  target:
    type: command
    options: &options
      version: [fjall-locks]
      install: "cargo install --path harness/findings/fjall/app # in a clone of the source code of Tribunal"
      # Locks in a fjall database. A client takes a lock if its record has no size.
      command: [fjall-locks, "{{node.addr}}", size]
      client:
        http:
          operations:
            try-acquire: { method: POST, path: "/{{key}}", fail: [409] }
            release: { method: DELETE, path: "/{{key}}" }
  workload: { type: mutex, abandon_share: 0 }
  nodes: 1
  time: 10s
  timeout: 3s
  nemesis: none

runs:
  - name: size
    expect: [double-hold]
    finding:
      source: found by Tribunal, not yet confirmed by its authors
      says: "{version}: two transactions see that a record has no size, and both write it."

  # Control: a client takes a lock if its record has no value.
  - name: control-value
    target:
      type: command
      options:
        <<: *options
        command: [fjall-locks, "{{node.addr}}", value]
    expect: valid
