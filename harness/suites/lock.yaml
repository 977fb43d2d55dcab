# The lock manager under each fault alone, then under all of them together.
suite: lock
about: Mutual exclusion, FIFO order and fencing of the lock manager under every fault

defaults:
  target: lock-manager
  workload: lock
  nodes: 5
  time: 6s

runs:
  # A baseline without faults.
  - nemesis: none

  # A matrix lists several values for a field, and expands to one run for each. With several fields, all
  # combinations run. Add `seed: [1, 2, 3]` to run each with three seeds.
  - matrix:
      nemesis:
        - kill      # SIGKILL; healed by a restart
        - restart   # SIGTERM; restarted at once
        - pause     # SIGSTOP; SIGCONT to heal
        - delay     # bytes arrive late
        - partition # bytes between some nodes do not arrive
        - reset     # connections are torn down
        - refuse    # connections are not accepted

  - name: all-faults
    # The long form of `nemesis` sets the quiet time before each fault, and the duration of each fault. Both
    # are drawn at random from these ranges.
    nemesis:
      faults: [kill, restart, pause, delay, partition, reset, refuse]
      quiet: 200ms..500ms
      hold: 300ms..900ms
    # Long enough for each of the seven faults to occur about twice.
    time: 16s
