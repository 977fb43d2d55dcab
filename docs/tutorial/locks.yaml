# Tutorial: locks with planted bugs. `expect: valid` makes these runs fail.
suite: locks
about: a lock with two holders, and a token that is granted twice
defaults:
  workload: lock
  nodes: 3
  clients: 6
  time: 4s
  expect: valid
runs:
  - name: two-holders
    target: { type: lock-manager, bug: double-grant }
  - name: token-twice
    target: { type: lock-manager, bug: token-reuse }
  - name: right
    target: lock-manager
    nemesis: [kill, pause]
