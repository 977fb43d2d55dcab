# NATS moves streams while clients use them: a server takes over a replica, leaves, and comes back. A
# removed server goes on running, and clients still ask it. Nothing was found in 2.15.1. In 2.9, streams may
# stop for good (harness/findings/nats/README.md); it is left out, as it has no `sync_interval`.
#
# Servers are chosen by NATS, so that a server can join only where it is the only one without a replica,
# and leave where all have one. `objects: 1` gives all elements one stream.
suite: nats-members
about: "NATS: what streams keep while the servers that hold them change"

defaults:
  target: { type: nats, options: { sync_interval: always } }
  clients: 9
  rate: 100
  time: 30s
  timeout: 2s
  ready: 40s
  recovery: 40s
  expect: valid

runs:
  # Two of three servers hold the stream for a while.
  - name: leave-and-return
    nodes: 3
    workload: { type: set, objects: 1 }
    nemesis: { faults: [remove-node], quiet: 500ms..1500ms, hold: 1s..2s }

  # Three of four servers hold the bucket.
  - name: replace
    nodes: 4
    workload: { type: register, read_share: 0.6, cas_share: 0 }
    nemesis: { faults: [add-node, replace-node], quiet: 500ms..1500ms, hold: 1s..2s }

