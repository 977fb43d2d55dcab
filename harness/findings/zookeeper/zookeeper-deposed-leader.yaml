# A `sync` before a read is to make the read recent: it "waits until the server has caught up with
# the leader" (ZooKeeper programmer's guide). But no quorum stands behind it: a leader asks nobody
# whether it still leads. A leader that was stopped, and replaced meanwhile, answers `sync` and read
# from what it knows as soon as it goes on, until it notices, within a tick. What it knows is older
# than what the new leader has acknowledged.
#
# Published: ZOOKEEPER-1675 ("Make sync a quorum operation"), and 2136, 3600.
suite: zookeeper-deposed-leader
about: "ZooKeeper: sync and read through a deposed leader is stale (ZOOKEEPER-1675)"

defaults:
  target: { type: zookeeper, options: { reads: sync } }
  workload: { type: register, cas_share: 0 }
  ready: 40s
  nodes: 3
  clients: 15
  # Whoever asks the stopped leader waits for it, and asks again as soon as it goes on.
  timeout: 9s
  rate: 300
  time: 24s
  recovery: 20s

runs:
  # The leader is stopped until a new one serves: two seconds until the others miss it, and about
  # one more until the new one has writes acknowledged.
  - name: deposed-leader
    nemesis:
      schedule:
        - { at: 2s, hold: 5s, type: pause, nodes: leader }
        - { at: 10s, hold: 5s, type: pause, nodes: leader }
        - { at: 18s, hold: 5s, type: pause, nodes: leader }
    expect: [stale-read, not-linearizable]
    finding:
      source: ZOOKEEPER-1675
      says: >-
        {version}: after a sync, a read can still return a value that was overwritten seconds ago, if
        it is sent to a leader that was stopped and replaced meanwhile.

  # Control: a follower that is cut off has no leader to ask, so its sync is not answered. (The
  # first node never leads here: among equals the one of the highest number is elected.)
  - name: control-partitioned-follower
    nemesis:
      schedule:
        - { at: 2s, hold: 5s, type: partition, shape: [[n1], [n2, n3]] }
        - { at: 10s, hold: 5s, type: partition, shape: [[n1], [n2, n3]] }
