# The replicated log under each fault alone, then under all of them together.
suite: paxos
about: Linearizability of the Multi-Paxos log under every fault

defaults:
  target: paxos-kv
  workload: register
  nodes: 5
  time: 6s

runs:
  # A baseline without faults.
  - nemesis: none

  # One run for each fault; lock.yaml describes them.
  - matrix:
      nemesis: [kill, restart, pause, delay, partition, reset, refuse]

  # All nodes go down at once: acknowledged writes must be on disk.
  - name: blackout
    nemesis:
      faults: [{ type: kill, nodes: all }]
      quiet: 400ms..800ms
      hold: 50ms..150ms

  # Replicas that miss this many slots need a snapshot.
  - name: snapshots
    target: { type: paxos-kv, options: { snapshot_every: 30 } }
    nodes: 3
    nemesis:
      faults: [kill, pause, partition]
      quiet: 100ms..300ms
      hold: 300ms..900ms

  - name: all-faults
    nemesis:
      faults: [kill, restart, pause, delay, partition, reset, refuse]
      quiet: 200ms..500ms
      hold: 300ms..900ms
    time: 16s
