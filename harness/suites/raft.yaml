# The Raft log under each fault alone, then under all of them together.
suite: raft
about: Linearizability of the Raft log under every fault

defaults:
  target: raft-kv
  workload: register
  nodes: 5
  time: 6s

runs:
  # A baseline without faults.
  - nemesis: none

  - matrix:
      nemesis: [kill, restart, pause, delay, partition, reset, refuse]

  # Leases need clocks that run at about the same rate, whatever time they show.
  - name: leases
    target: { type: raft-kv, options: { reads: lease } }
    nemesis:
      faults: [pause, partition, clock-jump]
      quiet: 200ms..500ms
      hold: 300ms..900ms

  # All nodes go down at once: acknowledged writes must be on disk.
  - name: blackout
    nemesis:
      faults: [{ type: kill, nodes: all }]
      quiet: 400ms..800ms
      hold: 50ms..150ms

  # Nodes that miss this many entries need a snapshot.
  - name: snapshots
    target: { type: raft-kv, options: { snapshot_every: 30 } }
    nodes: 3
    nemesis:
      faults: [kill, pause, partition]
      quiet: 100ms..300ms
      hold: 300ms..900ms

  # Nodes join and leave while others are partitioned.
  - name: members
    target: { type: raft-kv, options: { members: [n1, n2, n3], snapshot_every: 100 } }
    nemesis:
      faults: [add-node, remove-node, replace-node, partition]
      quiet: 200ms..500ms
      hold: 300ms..900ms
    time: 12s

  - name: all-faults
    nemesis:
      faults: [kill, restart, pause, delay, partition, reset, refuse]
      quiet: 200ms..500ms
      hold: 300ms..900ms
    time: 16s
