# What a power failure takes from one Redis depends on when its log is synced, which is a setting:
# everything since the last second by default (`appendfsync everysec`), whatever the kernel had not
# written yet with `no`, nothing with `always`. All three acknowledge writes alike.
#
# As the documentation of Redis says; what is shown is that it is so, and how much it is. The power
# failure is SIGKILL and the loss of every change of content since a file's last fsync.
suite: redis-persistence
about: Redis loses acknowledged writes in a power failure unless each is synced

defaults:
  nodes: 1
  clients: 6
  time: 8s
  timeout: 2s
  rate: 200
  # Several registers, and many reads: a loss is seen if a register is read before it is written anew.
  workload: { type: register, group: 2, read_share: 0.6, operations_per_key: 2000 }
  nemesis:
    # Three times, as the last sync may be a second ago or none.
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

  # Control: synced before each answer, nothing is lost.
  - name: control-always
    target: { type: redis, options: { mode: single, appendonly: true, fsync: always } }
    expect: valid
