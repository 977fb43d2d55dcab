# NATS JetStream acknowledges a message once a majority of a stream's nodes have it, and leaves it to
# the kernel to write it: by default files are synced every two minutes. What was acknowledged in
# between is gone if the power fails at all nodes at once, such as those of one rack.
#
# Jepsen, "NATS 2.12.1" (2025); nats-server#7564. The power failure is SIGKILL and the loss of every
# change of content since a file's last fsync. As the stream is some seconds old, what says that there
# is such a stream is lost too, and clients create it anew when they come back; a kernel writes by
# itself what is older than about half a minute, and real machines lose only what is younger.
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

  # One node forgets while the only other one that has the newest messages sleeps, and the third has slept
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

  # Control: the processes are killed instead. What they have written the kernel still has.
  - name: control-kill-of-all
    nemesis:
      schedule:
        - { at: 4s, hold: 1s, type: kill, nodes: [n1, n2, n3] }
    expect: valid

  # Control: the power fails at one node, whose data the two others still have.
  - name: control-power-failure-of-one
    nemesis:
      schedule:
        - { at: 4s, hold: 1s, type: lose-unsynced, nodes: [n1] }
    expect: valid
