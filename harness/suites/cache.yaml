# The cache under each fault alone, then under several together.
suite: cache
about: The cache returns nothing stale and keeps its replicas and its room under every fault

defaults:
  target: cache
  workload: cache
  nodes: 5
  time: 5s

runs:
  - nemesis: none

  # One run for each fault; lock.yaml describes them.
  - matrix:
      nemesis: [kill, pause, delay, partition, reset]

  - name: several-faults
    nemesis: { faults: [kill, partition, delay], quiet: 200ms..500ms, hold: 300ms..900ms }
