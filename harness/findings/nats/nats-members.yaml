# NATS moves streams while clients use them: a server takes over a replica, leaves, and returns. A removed
# server keeps running, and clients still contact it. Nothing was found in 2.15.1. In 2.9, streams may stop
# permanently (harness/findings/nats/README.md); that version is excluded, as it has no `sync_interval`.
#
# NATS chooses the servers. So a server can join only if it is the only one without a replica, and leave only
# if all have one. `objects: 1` puts all elements in one stream.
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

