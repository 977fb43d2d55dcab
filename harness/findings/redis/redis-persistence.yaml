# What a single Redis loses in a power failure depends on `appendfsync`: up to a second of writes with
# `everysec` (the default), everything the kernel has not flushed with `no`, and nothing with `always`. All
# three acknowledge writes in the same way.
#
# This is documented; the suite confirms and measures it. The power failure is SIGKILL plus the loss of all
# file content since the last fsync.
suite: redis-persistence
about: Redis loses acknowledged writes in a power failure unless each is synced

defaults:
  nodes: 1
  clients: 6
  time: 8s
  timeout: 2s
  rate: 200
  # Several registers and many reads: a loss is seen only if a register is read before it is overwritten.
  workload: { type: register, group: 2, read_share: 0.6, operations_per_key: 2000 }
  nemesis:
    # Three times, as the last sync may have been a second ago or just now.
    schedule:
      - { at: 2s, hold: 200ms, type: lose-unsynced, nodes: [n1] }
      - { at: 3700ms, hold: 200ms, type: lose-unsynced, nodes: [n1] }
      - { at: 5300ms, hold: 200ms, type: lose-unsynced, nodes: [n1] }

runs:
  - name: everysec-loses-a-second
    target: { type: redis, options: { mode: single, appendonly: true, fsync: everysec } }
    expect: [stale-read, not-linearizable]
    finding:
      source: Redis' documentation
      says: >-
        {version} with its default `appendfsync everysec` loses the acknowledged writes of up to a
        second in a power failure.

  - name: no-fsync-loses-all
    target: { type: redis, options: { mode: single, appendonly: true, fsync: "no" } }
    expect: [stale-read, not-linearizable]
    finding:
      source: Redis' documentation
      says: >-
        {version} with `appendfsync no` loses all acknowledged writes that the kernel had not written
        by itself in a power failure.

  # Control: with a sync before each answer, nothing is lost.
  - name: control-always
    target: { type: redis, options: { mode: single, appendonly: true, fsync: always } }
    expect: valid
