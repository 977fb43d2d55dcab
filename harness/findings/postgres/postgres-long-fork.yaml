# A primary and its hot standby make commits visible in different orders. The primary does so as each
# transaction leaves its list of active transactions, and the standby in log order. So a snapshot on the
# primary can contain one transaction without another, and a snapshot on the standby the reverse: a long fork.
# Each node alone provides snapshot isolation; together they provide at most parallel snapshot isolation.
#
# Published: Kingsbury, "Amazon RDS for PostgreSQL 17.4", Jepsen 2025.
#
# In that report, all commits wait in the same way, and are rarely reordered. Here, every second client does
# not wait for the standby (`synchronous_commit = local`, which is meant to be set per transaction), so its
# commits become visible before those that wait.
suite: postgres-long-fork
about: "PostgreSQL: snapshots on a primary and on its standby contradict each other (long fork)"

defaults:
  # Half of the clients write. The others read several lists at once at their own nodes. All run as fast as
  # they can. Checked at snapshot isolation, which allows a standby to be arbitrarily stale.
  workload:
    type: list-append
    level: snapshot-isolation
    keys: 8
    steps: 2
    read_share: 0
    readers_share: 0.5
    writes_per_key: 200
  ready: 40s
  nodes: 2
  clients: 40
  rate: 20000
  timeout: 5s
  time: 12s
  # The standby has the latency of another region.
  nemesis:
    schedule:
      - { at: 1s, hold: 10s, type: delay, links: [[n2, n1]], by: 15ms }

runs:
  - name: primary-and-standby
    target:
      type: postgres
      options:
        isolation: repeatable-read
        reads: local
        synchronous_standby_names: 'ANY 1 (*)'
        synchronous_commit: ['on', local]
    expect: [G-nonadjacent, G-single]
    finding:
      source: Jepsen, Amazon RDS for PostgreSQL 17.4
      says: >-
        {version}: of two transactions on the primary, one snapshot there shows only the first, and
        one on the hot standby only the second (long fork): together they don't provide snapshot
        isolation (clients of which every other one does not wait for the standby).

  # Control: the same load, with all snapshots on the primary.
  - name: control-primary-only
    target:
      type: postgres
      options:
        isolation: repeatable-read
        reads: primary
        synchronous_standby_names: 'ANY 1 (*)'
        synchronous_commit: ['on', local]
