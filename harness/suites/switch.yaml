# Each node has its own network namespace, and a packet switch replaces the proxies. Faults drop packets, and
# the kernel retransmits them. `tribunal doctor` shows whether this machine supports it; if not, these runs
# end as harness errors (70).
suite: switch
about: Registers and Paxos across a packet switch that delays, parts, loses, doubles, reorders and corrupts

defaults:
  fabric: switch
  time: 6s

runs:
  - name: register
    target: quorum-register
    workload: register
    nemesis:
      - delay
      - partition
      - { type: partition, shape: one-way }

  - name: paxos
    target: paxos-kv
    workload: register
    nemesis: [delay, partition, kill]

  # Packet faults, as from bad cables and switches. They also affect clients.
  - name: packets
    target: quorum-register
    workload: register
    nemesis:
      faults:
        - { type: packet-loss, clients: true }
        - { type: packet-duplication, clients: true }
        - { type: packet-reordering, clients: true }
        - { type: packet-corruption, clients: true }
      quiet: 100ms..300ms
      hold: 600ms..900ms
    time: 8s

  - name: connections
    target: quorum-register
    workload: register
    nemesis: [reset, refuse]
