# Each target under all the faults that it claims to survive, in one run. With many seeds, this backs the
# "survives" entries of `tribunal list targets`.
suite: claims
about: Every correct target under all the faults that it claims to survive, together

defaults:
  nodes: 3
  time: 16s
  nemesis:
    faults: [kill, restart, pause, delay, partition, reset, refuse]
    quiet: 200ms..500ms
    hold: 300ms..900ms

runs:
  - { target: lock-manager, workload: lock }
  - { target: lock-lamport, workload: lock }
  - { target: lock-ring, workload: fenced-mutex }
  # Redlock guarantees nothing once anything is slow.
  - { target: lock-quorum, workload: mutex, nemesis: none }
  - { target: semaphore, workload: semaphore }
  - { target: quorum-register, workload: register, nodes: 5 }
  - { target: paxos-kv, workload: register, nodes: 5 }
  - { target: twophase-kv, workload: list-append }
  # It treats a silent node as dead, which is safe only while messages arrive within that timeout.
  - target: { type: primary-backup, options: { silence_ms: 1500 } }
    workload: { type: causal, moves_after: 0 }
    nemesis: { faults: [pause], quiet: 500ms..1s, hold: 2s..3s }
  - { target: causal-kv, workload: causal }
  - { target: eventual-kv, workload: convergence }
  - { target: cache, workload: cache, nodes: 5 }
  - { target: database, workload: list-append }
