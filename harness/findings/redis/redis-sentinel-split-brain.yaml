# Redis with Sentinel loses what it has acknowledged when the network parts. The master, n1, is left
# with one replica; the three others choose a new master, as they are the majority, while n1 goes on
# taking writes from clients whose Sentinel is on its side. When the network is whole again n1
# becomes a replica and throws away what it took meanwhile.
#
# K. Kingsbury, "Call me maybe: Redis" (2013). How much is lost depends on the clients: here each asks
# the Sentinel beside its own node before every operation (`resolve`), as well-behaved clients do, or
# stays with the master that it found until the connection breaks (`sticky`).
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

  # Control: `WAIT 3` after each write, and after each read too, which is then of what three replicas
  # have. The side that has too few of them confirms nothing, and nothing confirmed is lost.
  - name: control-wait-3
    target: { type: redis, options: { mode: sentinel, client: resolve, wait: 3 } }
    expect: valid

  # Control: the master is killed instead, with nobody left to take writes beside the new one. It
  # keeps a log, so that it comes back with what it had, and takes writes only with three replicas
  # (min-replicas-to-write), which two masters can't both have: without that, a master that comes
  # back before Sentinel has noticed loses writes in the same way.
  - name: control-master-killed
    target:
      type: redis
      options: { mode: sentinel, client: resolve, min_replicas: 3, appendonly: true }
    nemesis:
      schedule:
        - { at: 1500ms, hold: 8s, type: kill, nodes: [n1] }
    expect: valid
