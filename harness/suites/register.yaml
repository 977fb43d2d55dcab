# The quorum register under each fault alone, then under all of them together.
suite: register
about: Linearizability of the quorum register under every fault

defaults:
  target: quorum-register
  workload: register
  nodes: 5
  time: 6s

runs:
  # A baseline without faults.
  - nemesis: none

  # One run for each fault; lock.yaml describes them.
  - matrix:
      nemesis: [kill, restart, pause, delay, partition, reset, refuse]

  - name: all-faults
    nemesis:
      faults: [kill, restart, pause, delay, partition, reset, refuse]
      quiet: 200ms..500ms
      hold: 300ms..900ms
    time: 16s
