# The client's own server answers plain reads from local data, which may be stale: "ZooKeeper does not
# guarantee that at every instance in time, two different clients will have identical views of ZooKeeper data"
# (programmer's guide, consistency guarantees). It does promise a single system image: a client's view never
# goes backwards. So the same reads that violate linearizability must satisfy causal consistency and all
# session guarantees.
suite: zookeeper-stale-reads
about: "ZooKeeper: plain reads are stale, but never go backwards in a session"

defaults:
  target: zookeeper
  workload: { type: register, cas_share: 0.2 }
  ready: 40s
  nodes: 3
  clients: 15
  rate: 500
  timeout: 3s
  time: 10s
  recovery: 20s
  nemesis:
    schedule:
      - { at: 2s, hold: 4s, type: partition, shape: [[n1], [n2, n3]] }

runs:
  # A partitioned follower keeps answering for two seconds, until its leader times out.
  - name: follower-cut-off
    expect: [stale-read, not-linearizable]
    finding:
      source: ZooKeeper's documentation
      says: >-
        {version}: a read returns a value that was overwritten before the read began.

  # No fault is needed: followers learn of a write some time after it was acknowledged.
  - name: nothing-broken
    nemesis: none
    expect: [stale-read, not-linearizable]
    finding:
      source: ZooKeeper's documentation
      says: >-
        {version}: a read returns a value that was overwritten before the read began, in a healthy
        cluster.

  # Control: reads in a session are monotonic, even while a follower is partitioned.
  - name: control-sessions
    workload: { type: causal, moves_after: 0 }

  # Control: with a sync before each read nothing is stale.
  - name: control-sync
    target: { type: zookeeper, options: { reads: sync } }
