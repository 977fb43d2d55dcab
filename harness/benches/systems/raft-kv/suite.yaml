# The same runs for all bugs. `bug` takes no variable, so search.py replaces its `null` in a copy of this file.
suite: raft-kv
defaults:
  workload: register
  nemesis: auto
runs:
  - name: three-nodes
    target: { type: raft-kv, bug: null, options: { election_ms: 60, snapshot_every: 10 } }
    nodes: 3
  - name: five-nodes
    target: { type: raft-kv, bug: null, options: { election_ms: 60, snapshot_every: 10, members: [n1, n2, n3, n4] } }
    nodes: 5
