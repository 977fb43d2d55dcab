# Every kind of lock under the faults that it claims to survive. The lock that guarantees nothing under faults
# must fail.
suite: lock-safety
about: Mutual exclusion of every lock target under its faults, and where it ends

defaults:
  nodes: 3
  time: 6s

runs:
  # The coordinator with a log; each fault alone is in the suite `lock`.
  - target: lock-manager
    workload: lock
    matrix:
      nemesis: [none, [kill, pause, partition]]

  # Semaphores with one permit (a mutex) and with several.
  - workload: semaphore
    target: semaphore
    matrix:
      nemesis: [none, kill, pause, partition]

  - name: semaphore-all-faults
    target: semaphore
    workload: semaphore
    nemesis:
      faults: [kill, restart, pause, delay, partition, reset, refuse]
      quiet: 200ms..500ms
      hold: 300ms..900ms
    time: 16s

  - name: mutex-of-one-permit
    target: { type: semaphore, options: { permits: 1 } }
    workload: { type: semaphore, permits_at_once: 1, group: 3 }
    nemesis: [kill, partition]

  # Every node needs the consent of all others, so one unavailable node blocks all; safety still holds.
  - target: { type: lock-lamport, options: { lease_ms: 600 } }
    workload: { type: lock, abandon_share: 0 }
    time: 8s
    matrix:
      nemesis: [none, kill, pause, delay, partition, reset, refuse]

  # One token on a ring, which waits for any unavailable node.
  - target: { type: lock-ring, options: { lease_ms: 600 } }
    workload: { type: fenced-mutex, locks: 1, hold: 5ms..20ms, long_share: 0.05, abandon_share: 0 }
    time: 8s
    matrix:
      nemesis: [none, kill, pause, delay, partition, reset, refuse]

  # A majority of leases is a lock as long as nothing is slow.
  - target: lock-quorum
    workload: mutex
    nemesis: none

  # But a node that is paused for longer than its leases misses their expiry, and so does its client.
  - name: lock-quorum-is-unsafe-under-pause
    target: lock-quorum
    workload: { type: mutex, locks: 1, hold: 500ms..900ms, long_share: 0, abandon_share: 0 }
    nemesis:
      faults: [pause]
      quiet: 100ms..300ms
      hold: 600ms..900ms
    expect: [double-hold]

  # A killed instance forgets its leases. With two of three killed, a majority knows of no lease.
  - name: lock-quorum-is-unsafe-under-kill
    target: { type: lock-quorum, options: { ttl_ms: 600 } }
    workload: { type: mutex, locks: 1, hold: 500ms..900ms, long_share: 0, abandon_share: 0 }
    nemesis:
      faults: [{ type: kill, nodes: majority }]
      quiet: 100ms..300ms
      hold: 50ms..150ms
    time: 16s
    expect: [double-hold]
