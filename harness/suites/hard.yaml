# Planted bugs that need several steps in the right order, like bugs in published systems and proofs. Random
# faults rarely trigger them, so runs that find nothing are expected: the suite measures how well schedules
# are chosen. `targets/tests/scripts/raft-kv` shows each bug step by step.
suite: hard
about: Planted bugs that chance rarely finds

defaults:
  workload: { type: register, read_share: 0.6 }
  nodes: 3
  clients: 12
  rate: 600
  time: 20s
  nemesis:
    faults: [kill, pause, delay, partition]
    quiet: 50ms..400ms
    hold: 50ms..500ms

runs:
  - matrix:
      target:
        - { type: raft-kv, bug: forget-vote, options: { election_ms: 60 } }
        - { type: raft-kv, bug: early-read, options: { election_ms: 60 } }
        - { type: raft-kv, bug: unconfirmed-read, options: { election_ms: 60 } }
        - { type: raft-kv, bug: snapshot-commits, options: { election_ms: 60, snapshot_every: 10 } }
        - { type: raft-kv, bug: old-snapshot, options: { election_ms: 60, snapshot_every: 10 } }

  # Two removed nodes request votes while a leader trusts its lease.
  - target: { type: raft-kv, bug: removed-disrupts, options: { election_ms: 60, members: [n1, n2, n3] } }
    nodes: 5

  # Entries truncated by a late message are missing only if their other copies are lost too.
  - target: { type: raft-kv, bug: late-truncate, options: { election_ms: 100 } }
    nemesis:
      faults: [reordering, kill]
      quiet: 50ms..400ms
      hold: 50ms..500ms

  - target: { type: raft-kv, bug: commit-old-term, options: { election_ms: 60 } }
    nodes: 5

  - target: { type: raft-kv, bug: early-change, options: { election_ms: 60, members: [n1, n2, n3, n4] } }
    nodes: 5
    nemesis:
      faults: [kill, pause, partition, add-node, remove-node]
      quiet: 50ms..400ms
      hold: 50ms..500ms
