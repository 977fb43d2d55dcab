# Does a system give up availability or consistency in a partition? Two of five nodes, different each time,
# are partitioned from the rest, and clients reach both sides. At the end, `tribunal run cap` prints what each
# side answered and whether the answers were consistent: CP or AP, as measured.
suite: cap
about: Under a partition, what each target gives up on each side

defaults:
  nodes: 5
  clients: 15
  rate: 500
  time: 7s
  nemesis:
    faults: [{ type: partition, shape: majority, clients: false }]
    quiet: 300ms..500ms
    hold: 1500ms..2s

runs:
  # Systems that choose consistency over availability.
  - { target: quorum-register, workload: register }
  - { target: paxos-kv, workload: register }
  - { target: twophase-kv, workload: register }
  - { target: database, workload: register }
  - { target: lock-manager, workload: lock }

  # Systems that stay available. They are not linearizable ...
  - { target: causal-kv, workload: register, expect: [stale-read, not-linearizable] }
  - { target: eventual-kv, workload: register, expect: [stale-read, not-linearizable] }
  - { target: primary-backup, workload: register, expect: [stale-read, not-linearizable] }

  # ... but their own guarantees hold on both sides.
  - { target: causal-kv, workload: causal }
  - { target: eventual-kv, workload: convergence }
