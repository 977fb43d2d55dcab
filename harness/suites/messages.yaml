# Single messages are dropped, duplicated, reordered and corrupted, over real sockets. Reference nodes share
# one line-based protocol, so the fabric can act on single messages.
suite: messages
about: Targets under lost, doubled, overtaken and corrupted messages, and under hard links

defaults:
  nodes: 5
  time: 5s
  nemesis:
    # All three in turn, on every link between nodes.
    faults:
      - { type: omission, nodes: all, direction: both }
      - { type: duplication, nodes: all, direction: both }
      - { type: reordering, nodes: all, direction: both }
    quiet: 100ms..300ms
    hold: 400ms..900ms

runs:
  # All of these claim to survive these faults (`tribunal list targets`).
  - { target: paxos-kv, workload: register }
  - { target: causal-kv, workload: causal }
  - { target: eventual-kv, workload: convergence }
  - matrix:
      target: [twophase-kv, database]
    workload: list-append
    nodes: 3
  - target: { type: lock-lamport, options: { lease_ms: 600 } }
    workload: { type: lock, abandon_share: 0 }
    nodes: 3
  - target: { type: lock-ring, options: { lease_ms: 600 } }
    workload: { type: fenced-mutex, locks: 1, hold: 5ms..20ms, long_share: 0.05, abandon_share: 0 }
    nodes: 3

  # The same with a journal: `messages.jsonl` shows which messages were dropped, duplicated or delayed.
  - { name: journal, target: causal-kv, workload: causal, nodes: 3, messages: true }

  # Paxos assumes that no node lies. It fails if nodes send false values, equivocate, or forge the sender.
  - name: lies
    target: paxos-kv
    workload: register
    nemesis:
      faults: [{ type: corruption, nodes: all, probability: 0.3 }]
      quiet: 100ms..200ms
      hold: 1s..2s
    expect: [not-linearizable, stale-read, phantom-read]

  # Links, including those of clients, that are slow, throttled, stall within a message, or are half-open.
  # These faults act on the byte stream, so they work with any target.
  - name: hard-links
    target: lock-manager
    workload: lock
    time: 8s
    nemesis:
      faults:
        - { type: delay, by: 1ms..60ms, distribution: exponential, correlation: 0.5, clients: true }
        - { type: throttle, nodes: all, rate: 4kB/s, clients: true }
        - { type: stall, nodes: all, clients: true }
        - { type: half-open, nodes: minority, clients: true }
        - { type: slow-close, nodes: minority, clients: true }
      quiet: 200ms..400ms
      hold: 400ms..900ms

  # Distant nodes on low-bandwidth links.
  - name: far-and-narrow
    target: paxos-kv
    workload: register
    nemesis: none
    topology: { latency: 2ms, jitter: 500us, bandwidth: 500kB/s }
