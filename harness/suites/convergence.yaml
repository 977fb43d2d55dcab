# The stores that replicate without consensus: their guarantees under every fault, and their limits.
suite: convergence
about: Replicas come to agree and keep causality under every fault

defaults:
  nodes: 5
  time: 5s

runs:
  # A baseline without faults.
  - nemesis: none
    target: eventual-kv
    workload: convergence

  # One run for each fault; lock.yaml describes them.
  - target: eventual-kv
    workload: convergence
    matrix:
      nemesis: [kill, pause, delay, partition, reset]

  - target: eventual-kv
    matrix:
      workload: [set, unique-ids]
    nemesis: { faults: [kill, partition], quiet: 200ms..500ms, hold: 300ms..900ms }

  # Clients move from node to node, and keep their sessions.
  - target: causal-kv
    workload: causal
    matrix:
      nemesis: [none, kill, pause, delay, partition, reset]

  - target: causal-kv
    workload: convergence
    nemesis: { faults: [kill, partition, delay], quiet: 200ms..500ms, hold: 300ms..900ms }

  # Gossip provides neither a linearizable counter nor causal consistency.
  - name: no-instant-counter
    target: eventual-kv
    workload: counter
    nemesis: delay
    expect: [out-of-bounds]

  - name: no-causality
    target: eventual-kv
    workload: causal
    nemesis: none
    expect: [write-co-read, write-co-init-read, lost-own-write, non-monotonic-read]

  # A failover loses writes that the primary acknowledged while their replication was in flight.
  - name: lost-on-failover
    target: { type: primary-backup, options: { silence_ms: 150 } }
    workload: { type: causal, moves_after: 0 }
    nodes: 3
    nemesis:
      faults: [{ type: delay, links: [[n1, n2], [n1, n3]], by: 400ms..600ms }]
      quiet: 300ms..500ms
      hold: 700ms..1200ms
    expect: [write-co-read, write-co-init-read, lost-own-write, non-monotonic-read]
