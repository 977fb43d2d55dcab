# The clocks of single nodes jump, drift and strobe. Some systems tolerate this, and others must fail.
#
# The faults change only the time that a process reads, and only the wall clock unless `clocks:` is set. They
# need x86-64 Linux; elsewhere they are skipped, and the runs are insufficient.
suite: clocks
about: Stores and locks whose nodes disagree on the time of day

defaults:
  nodes: 5
  time: 6s

runs:
  # Last writer wins, by hybrid logical clocks: the node that is ahead wins, but all converge.
  - target: eventual-kv
    workload: convergence
    matrix:
      nemesis: [clock-jump, clock-drift, clock-strobe]

  - name: eventual-kv-all-clocks-and-kills
    target: eventual-kv
    workload: convergence
    nemesis: [clock-jump, clock-strobe, kill, partition]
    time: 10s

  # Leases on a monotonic clock are unaffected by the wall clock.
  - target: lock-manager
    workload: lock
    matrix:
      nemesis: [clock-jump, clock-strobe]

  # Leases on the wall clock, like keys in Redis: when the clocks of a majority jump ahead, a lease expires
  # while its holder relies on it, and another client gets the lock.
  - name: lock-quorum-is-unsafe-under-clock-jumps
    target: lock-quorum
    workload: { type: mutex, locks: 1, hold: 500ms..900ms, long_share: 0, abandon_share: 0 }
    nemesis:
      faults: [{ type: clock-jump, nodes: majority, by: 10s }]
      quiet: 100ms..300ms
      hold: 600ms..900ms
    expect: [double-hold]
