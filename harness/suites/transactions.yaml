# Transactions over several keys, strictly serializable: by two-phase commit over partitioned keys,
# and by certification at a primary over replicated ones.
suite: transactions
about: Strict serializability of twophase-kv and database, and whole transfers, under every fault

defaults:
  nodes: 3
  time: 6s

runs:
  # A baseline without faults.
  - nemesis: none
    matrix:
      target: [twophase-kv, database]
      workload:
        - list-append
        # Also checked by the checker of this level.
        - { type: rw-register, level: strict-serializable }

  # One run for each fault; lock.yaml describes them.
  - target: twophase-kv
    workload: list-append
    matrix:
      nemesis: [kill, restart, pause, delay, partition, reset, refuse]

  - matrix:
      target: [twophase-kv, database]
    workload: list-append
    nemesis:
      faults: [kill, restart, pause, delay, partition, reset, refuse]
      quiet: 200ms..500ms
      hold: 300ms..900ms
    time: 16s

  - matrix:
      target: [twophase-kv, database]
    workload: bank
    nemesis: [kill, pause, partition]
    time: 10s
