# RabbitMQ confirms a message to a mirrored queue once all reachable mirrors have it. During a partition, both
# sides have a queue of the same name, and both confirm messages. When the partition heals, `autoheal` picks a
# winner, and the other side restarts with the winner's data. The messages that it confirmed meanwhile are
# lost.
#
# K. Kingsbury, "Call me maybe: RabbitMQ" (2014). Clients stay with their own node, so the loss depends on how
# many of them are on the losing side.
suite: rabbitmq-autoheal
about: RabbitMQ's mirrored queues lose confirmed messages after a partition

defaults:
  workload: { type: set, operations_per_key: 2000 }
  nodes: 3
  clients: 9
  rate: 60
  time: 16s
  timeout: 3s
  # Three servers start, and form a cluster one after the other.
  ready: 120s
  # The losing nodes restart, and then receive all queues.
  recovery: 120s
  nemesis:
    schedule:
      - { at: 1500ms, hold: 13s, type: partition, shape: [[n1, n2], [n3]] }

runs:
  - name: mirrored-queue
    target: { type: rabbitmq, options: { queues: mirrored, partitions: autoheal } }
    expect: [lost-element]
    finding:
      source: "Kingsbury, Call me maybe: RabbitMQ (2014)"
      says: >-
        {version} loses messages that it has confirmed: during a partition of 13 s both sides have the
        same mirrored queue, and when it is over `autoheal` discards that of one.

  # Control: a quorum queue confirms only what a majority of nodes has.
  - name: control-quorum-queue
    target: { type: rabbitmq, options: { queues: quorum, partitions: autoheal } }
    expect: valid
