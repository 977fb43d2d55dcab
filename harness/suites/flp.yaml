# Fischer, Lynch and Paterson ("Impossibility of Distributed Consensus with One Faulty Process", JACM 1985):
# message delays alone can keep a deterministic protocol from ever deciding, although no node fails and every
# message arrives. Here, delays exceed the nodes' timeouts: each node in turn prepares a higher ballot before
# the promises for the last one arrive. Nothing is decided during the delays, nothing wrong is ever decided,
# and progress resumes when they end. `harness/src/explore/adversary.rs` has an adversary that schedules each
# message.
suite: flp
about: Paxos decides nothing while messages are slower than its patience, and goes on when they are not

runs:
  - name: undecided
    target: { type: paxos-kv, options: { election_ms: 50 } }
    workload: { type: register, cas_share: 0 }
    nodes: 3
    clients: 6
    time: 9s
    nemesis:
      faults: [{ type: delay, nodes: all, direction: both, by: 400ms..600ms }]
      quiet: 1s..1500ms
      hold: 2500ms..3s
