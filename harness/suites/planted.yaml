# Every planted bug must be found. This shows that a pass in the other suites means something.
#
# A run of a planted bug needs no `expect`. Each bug lists its anomalies (see `tribunal list targets`), and
# the run passes only if at least one of them is found.
suite: planted
about: Every planted bug is found

defaults:
  nodes: 5
  time: 6s
  nemesis: none

runs:
  # Bugs that need no fault, one run each.
  - workload: lock
    matrix:
      target:
        - { type: lock-manager, bug: double-grant }
        - { type: lock-manager, bug: lifo-queue }
        - { type: lock-manager, bug: token-reuse }
        - { type: lock-manager, bug: release-by-anyone }
        - { type: lock-manager, bug: lease-ignores-renewal }
        - { type: lock-manager, bug: reentrant-leak }

  # A coordinator without a log is correct until it dies. n1 is killed during long critical sections, and
  # restarts before they end. Faults take options too; here, the node. The queue is lost with it, so the order
  # of grants is not checked.
  - target: { type: lock-manager, bug: forget-on-restart }
    workload: { type: fenced-mutex, hold: 250ms..500ms, try_share: 0, renew_share: 0 }
    time: 9s
    nemesis:
      faults: [{ type: kill, nodes: [n1] }]
      quiet: 600ms..900ms
      hold: 50ms..150ms

  # A write that is delayed to one replica is visible to some readers before others, so a reader that saw it
  # must make sure that later readers do. Only one directed link is delayed: delaying all would make all
  # readers wait for the same replicas. Few writes and many reads keep the next write from hiding the anomaly.
  - target: { type: quorum-register, bug: no-write-back }
    workload: { type: register, keys: 5, read_share: 0.7, operations_per_key: 60 }
    nodes: 3
    clients: 15
    rate: 2000
    nemesis:
      faults:
        - { type: delay, links: [[n1, n2]], by: 100ms..300ms }
        - { type: delay, links: [[n2, n3]], by: 100ms..300ms }
        - { type: delay, links: [[n3, n1]], by: 100ms..300ms }
      quiet: 20ms..50ms
      hold: 900ms..1800ms

  # A node that reads without asking others returns stale data.
  - target: { type: quorum-register, bug: read-one }
    workload: register

  # Writes acknowledged before they were durable are lost when the power fails at all nodes.
  - target: { type: quorum-register, bug: no-fsync }
    workload: register
    nodes: 3
    nemesis:
      faults: [{ type: lose-unsynced, nodes: all }]
      quiet: 400ms..700ms
      hold: 20ms..50ms

  # The new version answers in a format that the old one misreads. The bug needs mixed versions, so one or two
  # of the three nodes are upgraded most of the time.
  - target: { type: quorum-register, bug: mixed-formats, options: { format: "{{version}}" } }
    versions: { old: "1", new: "2" }
    workload: { type: register, read_share: 0.7 }
    nodes: 3
    nemesis: { faults: [upgrade], quiet: 100ms..300ms, hold: 400ms..800ms }

  # A leader that is partitioned from its peers, but not from its clients, does not notice its successor; nor
  # does one that trusts its lease. Two of five nodes, different each time, are partitioned, so they soon
  # include the leader. A short election timeout gets a new leader elected before the partition heals. Groups
  # of four clients on five nodes give every node some read-only clients.
  - matrix:
      target:
        - { type: paxos-kv, bug: stale-read, options: { election_ms: 60 } }
        - { type: paxos-kv, bug: minority-commit, options: { election_ms: 60 } }
        - { type: paxos-kv, bug: lease-clock, options: { election_ms: 60 } }
        - { type: raft-kv, bug: long-lease, options: { election_ms: 60 } }
        - { type: raft-kv, bug: learner-counts, options: { election_ms: 60, members: [n1, n2, n3] } }
    workload: { type: register, group: 4, read_share: 0.7 }
    clients: 24
    rate: 1500
    nemesis:
      faults: [{ type: partition, shape: majority }]
      quiet: 100ms..200ms
      hold: 300ms..500ms

  # Nothing is lost while one acceptor remembers, so all are killed at once, with many operations in flight.
  - matrix:
      target:
        - { type: paxos-kv, bug: forget-promise, options: { election_ms: 100 } }
        - { type: raft-kv, bug: drop-journal, options: { election_ms: 100, snapshot_every: 50 } }
    workload: register
    nodes: 3
    clients: 15
    rate: 1500
    nemesis:
      faults: [{ type: kill, nodes: all }]
      quiet: 400ms..700ms
      hold: 20ms..50ms

  # A replica that learns of a decision late proposes an applied command again.
  - matrix:
      target: [{ type: paxos-kv, bug: apply-twice }, { type: raft-kv, bug: apply-twice }]
    workload: register
    nodes: 3
    nemesis:
      faults: [{ type: delay, by: 200ms..400ms }]
      quiet: 50ms..100ms
      hold: 600ms..1s

  # Transactions. With few accounts, transfers conflict, and a premature decision changes the total.
  - target: { type: twophase-kv, bug: commit-before-votes, options: { accounts: 4 } }
    workload: { type: bank, accounts: 4 }
    nodes: 3

  # A node that misses a commit asks for it after a while, and until then no read of all accounts succeeds.
  # Such reads also block transfers, so the rate of both must be low.
  - target: { type: twophase-kv, bug: partial-commit }
    workload: { type: bank, read_share: 0.4 }
    nodes: 3
    rate: 15
    time: 9s
    evidence: { ok_operations: 10 }

  # A killed node loses what it had promised and applied.
  - target: { type: twophase-kv, bug: no-wal }
    workload: bank
    nodes: 3
    nemesis:
      faults: [kill]
      quiet: 300ms..500ms
      hold: 100ms..300ms

  - target: { type: twophase-kv, bug: dirty-read }
    workload: list-append
    nodes: 3

  - target: { type: database, bug: lost-update }
    workload: rw-register
    nodes: 3

  - workload: list-append
    nodes: 3
    clients: 12
    matrix:
      target:
        - { type: database, bug: dirty-read }
        - { type: database, bug: write-skew }
        # At the strictest level the primary would notice.
        - { type: database, bug: fractured-read, options: { level: serializable } }

  # Semaphores with more clients than permits, and a wait limit shorter than the clients' timeout.
  - workload: semaphore
    nodes: 3
    clients: 12
    rate: 600
    matrix:
      target:
        - { type: semaphore, bug: over-grant }
        - { type: semaphore, bug: lost-signal }
        - { type: semaphore, bug: lifo-wakeup }

  # Requests have equal timestamps if nodes make them before hearing from each other, so messages are delayed.
  - target: { type: lock-lamport, bug: no-tiebreak }
    workload: { type: lock, locks: 4, hold: 5ms..20ms }
    nodes: 3
    clients: 12
    rate: 600
    time: 9s
    nemesis:
      faults: [{ type: delay, nodes: all, direction: both, by: 30ms..50ms }]
      quiet: 20ms..50ms
      hold: 2s..3s

  - target: { type: lock-lamport, bug: stale-clock }
    workload: lock
    nodes: 3

  # Holds that outlast the first node's timeout for a lost token.
  - target: { type: lock-ring, bug: two-tokens, options: { lease_ms: 600 } }
    workload: { type: fenced-mutex, locks: 1, hold: 200ms..400ms }
    nodes: 3

  - target: { type: lock-quorum, bug: no-majority }
    workload: mutex
    nodes: 3

  # Nodes that keep their own value never converge. Replicas have `recovery` to make progress, and more
  # for each write to a register, so the rate is low.
  - target: { type: eventual-kv, bug: keep-mine }
    workload: convergence
    rate: 100
    time: 2s
    recovery: 2s

  # After a node is killed, its peers no longer gossip with it. It is always the same node: if each were
  # killed once, all would forget which peers they had given up on.
  - target: { type: eventual-kv, bug: no-gossip-after-heal }
    workload: convergence
    rate: 100
    time: 2s
    recovery: 2s
    nodes: 3
    nemesis:
      faults: [{ type: kill, nodes: [n1] }]
      quiet: 300ms..600ms
      hold: 300ms..600ms

  # An effect overtakes its cause when links have different delays.
  - target: { type: causal-kv, bug: ignore-dependencies }
    workload: causal
    nodes: 3
    nemesis:
      faults: [{ type: delay, links: [[n1, n2]], by: 50ms..150ms }]
      quiet: 100ms..200ms
      hold: 900ms..1800ms

  # A restarted node reuses its write numbers, and the others ignore those writes.
  - target: { type: causal-kv, bug: lost-clock }
    workload: causal
    nodes: 3
    nemesis:
      faults: [kill]
      quiet: 800ms..1200ms
      hold: 100ms..300ms

  # A paused primary is replaced, and reverts the others' values when it resumes.
  - target: { type: primary-backup, bug: resurrect, options: { silence_ms: 300 } }
    workload: { type: causal, moves_after: 0 }
    nodes: 3
    nemesis:
      faults: [{ type: pause, nodes: [n1] }]
      quiet: 400ms..700ms
      hold: 900ms..1300ms

  # A cache that keeps too little, keeps entries too long, or keeps too much.
  - workload: cache
    nodes: 3
    matrix:
      target:
        - { type: cache, bug: ring-no-wrap }
        - { type: cache, bug: replicas-collapse }
        - { type: cache, bug: ttl-ignored }
        - { type: cache, bug: stale-after-delete }
        - { type: cache, bug: fifo-eviction }
        - { type: cache, bug: size-leak }
