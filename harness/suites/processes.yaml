# Faults of processes, files, clients and membership.
suite: processes
about: Ends, restarts, lost files, stopped clients and changing members, and who survives them

defaults:
  target: paxos-kv
  workload: register
  nodes: 3
  time: 5s

runs:
  # Acknowledged writes survive however a process exits and restarts.
  - matrix:
      nemesis:
        - terminate     # SIGTERM; healed by a restart
        - kill-starting # killed repeatedly before it is ready
        - tear          # killed during a write: its log ends in half a record
  - { name: rolling-restart, nemesis: { type: restart, nodes: all, order: rolling } }
  - { name: all-restart, nemesis: { type: restart, nodes: all, signal: kill, down: 50ms..200ms } }

  # Both versions of a rolling upgrade understand each other's messages and records.
  - name: upgrade
    target: { type: quorum-register, options: { format: "{{version}}" } }
    versions: { old: "1", new: "2" }
    nemesis: [upgrade, kill]

  # The nodes are asked for their roles when the fault is injected.
  - { name: kill-the-leader, nemesis: { type: kill, nodes: leader } }
  - { name: pause-the-followers, nemesis: { type: pause, nodes: followers } }
  - { name: isolate-primaries, nemesis: { type: partition, shape: primaries } }
  - name: pause-the-holder
    target: { type: lock-ring, options: { lease_ms: 600 } }
    workload: { type: fenced-mutex, locks: 1, hold: 5ms..20ms, renew_share: 0, long_share: 0, abandon_share: 0 }
    nemesis: { type: pause, nodes: holder }
    time: 8s

  # A client that is paused in its critical section loses its lease. Others can take the lock, and a resource
  # that checks tokens rejects its writes.
  - target: lock-manager
    workload: fenced-mutex
    nemesis: { faults: [hold], hold: 800ms..1500ms }

  # No system survives the loss of acknowledged state: not on all nodes, ...
  - name: truncated-logs-lose-answers
    nemesis: { type: truncate, nodes: all, bytes: 100000 }
    expect: [stale-read, not-linearizable]
  # ... not on a majority of them, ...
  - name: wiped-majority-loses-answers
    target: quorum-register
    nemesis: { type: wipe, nodes: majority }
    expect: [stale-read, not-linearizable]
  # ... and not even on one, which may help to elect a leader that lacks the data.
  - name: wiped-acceptors-lose-answers
    nemesis: { faults: [wipe], quiet: 100ms..300ms, hold: 50ms..200ms }
    # A node that loses its counter reuses request numbers, so answers match the wrong requests.
    expect: [stale-read, phantom-read, not-linearizable]

  # Members are added, removed and replaced, while others are killed and partitioned.
  - name: paxos-members
    target: { type: paxos-kv, options: { members: [n1, n2, n3] } }
    nodes: 5
    nemesis: { faults: [add-node, remove-node, replace-node, kill, partition], quiet: 200ms..400ms, hold: 400ms..800ms }
    time: 12s
  - name: database-members
    target: { type: database, options: { spares: 2 } }
    nodes: 5
    nemesis:
      faults: [add-node, { type: remove-node, nodes: followers }, { type: replace-node, nodes: followers }, kill, partition]
      quiet: 200ms..400ms
      hold: 400ms..800ms
    time: 12s
