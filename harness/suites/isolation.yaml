# Each isolation level of the database: it must prevent what it forbids, and show what it permits.
#
# Histories are checked at the level that the target claims, unless the workload names another.
suite: isolation
about: Each isolation level of the database against the anomalies that it forbids and permits

defaults:
  nodes: 3
  time: 5s
  nemesis: none

runs:
  # No level shows an anomaly that it forbids.
  - matrix:
      target:
        - { type: database, options: { level: strict-serializable } }
        - { type: database, options: { level: serializable } }
        - { type: database, options: { level: snapshot-isolation } }
        - { type: database, options: { level: read-atomic } }
        - { type: database, options: { level: read-committed } }
        - { type: database, options: { level: read-uncommitted } }
      workload: [list-append, rw-register]

  # Checked at the next stricter level, each shows the anomaly that separates the two. Messages from the
  # primary to one node are delayed.
  - name: a-serializable-copy-may-be-old
    target: { type: database, options: { level: serializable } }
    workload: { type: list-append, level: strict-serializable }
    nemesis:
      faults: [{ type: delay, links: [[n1, n2]], by: 100ms..300ms }]
      quiet: 100ms..200ms
      hold: 900ms..1800ms
    expect: [G-single-realtime, G2-item-realtime, G-nonadjacent-realtime]

  - name: snapshots-permit-write-skew
    target: { type: database, options: { level: snapshot-isolation } }
    workload: { type: list-append, level: serializable }
    expect: G2-item

  - name: atomic-reads-permit-lost-updates
    target: { type: database, options: { level: read-atomic } }
    workload: { type: rw-register, level: snapshot-isolation }
    expect: lost-update

  - name: committed-reads-may-be-fractured
    target: { type: database, options: { level: read-committed } }
    workload: { type: rw-register, level: read-atomic }
    expect: [fractured-read, non-repeatable-read]

  - name: uncommitted-reads-may-be-dirty
    target: { type: database, options: { level: read-uncommitted } }
    workload: { type: list-append, level: read-committed }
    clients: 12
    expect: [G1a, G1b, G1c]
