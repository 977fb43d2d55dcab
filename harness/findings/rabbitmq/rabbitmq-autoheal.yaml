# RabbitMQ confirms a message to a mirrored queue once all mirrors that it sees have it. When the
# network parts, each side soon sees none but its own: both have a queue of the same name, and both
# confirm what they are sent. When the network is whole again, `autoheal` lets one side win, and the
# nodes of the other start anew with what the winner has. What they confirmed meanwhile is gone.
#
# K. Kingsbury, "Call me maybe: RabbitMQ" (2014). Clients stay with their own node, on whichever side
# it is. How much is lost depends on how many of them are on the side that loses.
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
  # The nodes that lose are stopped and started, and then sent all queues.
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
