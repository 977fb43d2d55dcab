# fjall is a key-value store that Rust applications embed. Its optimistic transactions are "serializable"
# (https://docs.rs/fjall/3.1.13/fjall/). But if a transaction asks only for the size of a record, fjall does not notice
# that another one changes the record. harness/findings/fjall/README.md has the cause in its source, and a program that shows it
# without Tribunal.
suite: fjall-size-of
about: fjall's transactions are not serializable if they ask for the size of a record

defaults:
  target:
    type: command
    options: &options
      version: [fjall-locks]
      install: "cargo install --path harness/findings/fjall/app # in a clone of the source code of Tribunal"
      # Locks in a database of fjall. A client takes a lock if its record has no size.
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
