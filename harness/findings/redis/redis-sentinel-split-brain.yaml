# Redis with Sentinel loses acknowledged writes in a partition. The master, n1, is left with one replica. The
# other three nodes, a majority, elect a new master, while n1 keeps accepting writes from clients whose
# Sentinel is on its side. When the partition heals, n1 becomes a replica and discards those writes.
#
# K. Kingsbury, "Call me maybe: Redis" (2013). The loss depends on the clients. Here, each either asks the
# Sentinel of its own node before every operation (`resolve`), as well-behaved clients do, or stays with its
# master until the connection breaks (`sticky`).
suite: redis-sentinel-split-brain
about: Redis with Sentinel discards acknowledged writes after a partition

defaults:
  nodes: 5
  clients: 10
  time: 12s
  timeout: 2s
  ready: 30s
  rate: 200
  recovery: 40s
  workload: { type: set, operations_per_key: 2000 }
  nemesis:
    schedule:
      - { at: 1500ms, hold: 8s, type: partition, shape: [[n1, n2], [n3, n4, n5]] }

runs:
  - name: acknowledged-writes-are-lost
    target: { type: redis, options: { mode: sentinel, client: resolve } }
    expect: [lost-element]
    finding:
      source: "Kingsbury, Call me maybe: Redis (2013)"
      says: >-
        {version} with Sentinel: writes that the old master acknowledged during a partition of 8 s are
        discarded when it becomes a replica of the new one (clients that ask the Sentinel of their own
        side before each operation).

  - name: more-are-lost-by-sticky-clients
    target: { type: redis, options: { mode: sentinel, client: sticky } }
    expect: [lost-element]
    finding:
      source: "Kingsbury, Call me maybe: Redis (2013)"
      says: >-
        {version} with Sentinel: writes that the old master acknowledged during a partition of 8 s are
        discarded when it becomes a replica of the new one (clients that stay with the master they know
        while their connection lasts: nearly all that is written).

  # Control: `WAIT 3` after each write and each read, so reads return only data that three replicas have. The
  # side with too few replicas confirms nothing, and no confirmed write is lost.
  - name: control-wait-3
    target: { type: redis, options: { mode: sentinel, client: resolve, wait: 3 } }
    expect: valid

  # Control: the master is killed instead, so only the new master accepts writes. The old one keeps a log, and
  # restarts with its data. It accepts writes only with three replicas (min-replicas-to-write), which two
  # masters cannot both have. Without that, a master that returns before Sentinel notices loses writes in the
  # same way.
  - name: control-master-killed
    target:
      type: redis
      options: { mode: sentinel, client: resolve, min_replicas: 3, appendonly: true }
    nemesis:
      schedule:
        - { at: 1500ms, hold: 8s, type: kill, nodes: [n1] }
    expect: valid
