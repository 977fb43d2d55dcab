# A primary and its hot standby make commits visible in different orders: the primary as each
# transaction leaves its list of those under way, the standby as commits stand in the log. So a
# snapshot on the primary can have a first transaction without a second, and one on the standby the
# second without the first: a long fork. Each node alone has snapshot isolation; the two together
# don't (parallel snapshot isolation at most).
#
# Published: Kingsbury, "Amazon RDS for PostgreSQL 17.4", Jepsen 2025.
#
# There all commits wait for the same, and rarely leave the list in another order than they came. Here
# every other client does not wait for the standby (`synchronous_commit = local`, which is meant to be
# chosen transaction by transaction), so what it commits is seen before what others wait for.
suite: postgres-long-fork
about: "PostgreSQL: snapshots on a primary and on its standby contradict each other (long fork)"

defaults:
  # Half of the clients write, the others only read, several lists at once, at their own nodes; all
  # as fast as they can. Judged by snapshot isolation, which lets a standby be as old as it likes.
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
  # The standby's answers take as long as from another region.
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

  # Control: the same load, where all snapshots are the primary's.
  - name: control-primary-only
    target:
      type: postgres
      options:
        isolation: repeatable-read
        reads: primary
        synchronous_standby_names: 'ANY 1 (*)'
        synchronous_commit: ['on', local]
