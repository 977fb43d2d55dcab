# A fault that the fabric cannot do, messages that a switch cannot follow, and no fabric at all.
suite: fabric
runs:
  - target: lock-manager
    workload: lock
    nemesis: { faults: [kill, packet-loss] }
    fabric: proxy
  - target: lock-manager
    workload: lock
    fabric: switch
    messages: true
    nemesis: packet-loss
  - target: lock-manager
    workload: lock
    fabric: swich
