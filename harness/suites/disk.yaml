# Disks that fail, fill up, are slow, or lose unsynced data.
#
# Each node sees its directory through a FUSE layer in its own mount namespace. This needs Linux, /dev/fuse,
# and root or user namespaces. File damage has no requirements.
suite: disk
about: What was acknowledged stays, whatever the disk does

defaults:
  target: quorum-register
  workload: register
  nodes: 5
  time: 6s

runs:
  # A baseline without faults.
  - nemesis: none

  # A node that cannot write its log stops without answering; the others continue.
  - matrix:
      nemesis: [disk-full, disk-error, slow-fsync, lose-unsynced]

  # The power fails at all nodes at once: acknowledged writes must be durable.
  - matrix:
      target: [quorum-register, paxos-kv]
    nodes: 3
    nemesis:
      faults: [{ type: lose-unsynced, nodes: all }]
      quiet: 400ms..700ms
      hold: 20ms..50ms

  - name: all-disk-faults
    target: paxos-kv
    nemesis:
      faults: [disk-full, disk-error, slow-fsync, lose-unsynced]
      quiet: 200ms..500ms
      hold: 300ms..900ms
    time: 12s

  # A flipped bit ends a log at that point, and later records are lost, here at two of three nodes.
  - name: forgets-by-bit-flips
    nodes: 3
    nemesis:
      faults: [{ type: bit-flip, nodes: majority, files: [wal] }]
      quiet: 600ms..900ms
      hold: 50ms..150ms
    time: 20s
    expect: [stale-read, not-linearizable]
