# NATS JetStream acknowledges a message once a majority of the stream's nodes have it, but by default syncs
# files only every two minutes. Messages acknowledged since the last sync are lost if the power fails at all
# nodes at once, for example in one rack.
#
# Jepsen, "NATS 2.12.1" (2025); nats-server#7564. The power failure is SIGKILL plus the loss of all file
# content since the last fsync. The stream is only seconds old, so its metadata is lost too, and clients
# recreate it. On real machines, the kernel flushes data after about half a minute, so only newer data is
# lost.
suite: nats-power-failure
about: NATS JetStream loses acknowledged messages when the power fails at all nodes

defaults:
  target: nats
  workload: { type: set, operations_per_key: 2000 }
  nodes: 3
  clients: 9
  rate: 60
  # Streams elect leaders four to nine seconds after all nodes are back.
  time: 18s
  timeout: 3s
  ready: 40s
  recovery: 40s

runs:
  - name: power-failure-of-all
    nemesis:
      schedule:
        - { at: 4s, hold: 1s, type: lose-unsynced, nodes: [n1, n2, n3] }
    expect: [lost-element]
    finding:
      source: Jepsen, NATS 2.12.1 (2025); nats-server#7564
      says: >-
        {version} JetStream loses messages that it has acknowledged when the power fails at all
        three nodes of a stream with three replicas, as they were not synced; and the stream with
        them, if it is as young.

  # One node loses its data while the only other node with the newest messages is paused. The third was paused
  # while they were acknowledged. So a single power failure is enough.
  - name: power-failure-of-one
    time: 40s
    clients: 4
    rate: 40
    nemesis:
      overlap: 2
      schedule:
        - { at: 6s, hold: 12s, type: pause, nodes: [n1] }
        - { at: 17s, hold: 1500ms, type: lose-unsynced, nodes: [n3] }
        - { at: 18s, hold: 15s, type: pause, nodes: [n2] }
    expect: [lost-element]
    finding:
      source: nats-server#7567
      says: >-
        {version} JetStream loses messages that it has acknowledged when the power fails at one of three
        nodes, while another one stands still that was behind.

  # Control: the processes are killed instead. The kernel keeps their writes.
  - name: control-kill-of-all
    nemesis:
      schedule:
        - { at: 4s, hold: 1s, type: kill, nodes: [n1, n2, n3] }
    expect: valid

  # Control: the power fails at one node, whose data the two others still have. On a busy machine, that node
  # sometimes keeps reporting a stream as "not current" in 2.9.10, and the run ends as `not-recovered`.
  - name: control-power-failure-of-one
    nemesis:
      schedule:
        - { at: 4s, hold: 1s, type: lose-unsynced, nodes: [n1] }
    expect: valid
