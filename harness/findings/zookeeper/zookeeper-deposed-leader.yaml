# A `sync` before a read should make the read fresh: it "waits until the server has caught up with the leader"
# (ZooKeeper programmer's guide). But the leader does not confirm its leadership with a quorum. A leader that
# was paused and replaced answers `sync` and reads from its own data when it resumes, until it notices within
# a tick. That data is older than writes that the new leader has acknowledged.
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
  # Clients of the paused leader wait for it, and send their next request as soon as it resumes.
  timeout: 9s
  rate: 300
  time: 24s
  recovery: 20s

runs:
  # The leader is paused until a new one serves: two seconds until the others time out, and about one more
  # until the new leader acknowledges writes.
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

  # Control: a partitioned follower cannot reach a leader, so its sync gets no answer. (The first node never
  # leads here: ties go to the highest number.)
  - name: control-partitioned-follower
    nemesis:
      schedule:
        - { at: 2s, hold: 5s, type: partition, shape: [[n1], [n2, n3]] }
        - { at: 10s, hold: 5s, type: partition, shape: [[n1], [n2, n3]] }
