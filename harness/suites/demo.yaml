# The default suite of `tribunal run`; it takes about twenty seconds. One system keeps its guarantees while
# its nodes are killed, paused and partitioned. Another has a planted bug, which must be found.
#
# A suite has a name, a one-line description, defaults, and a list of runs.
suite: demo
about: A correct lock manager passes under faults; a planted bug is found

# Settings for every run, unless the run overrides them.
defaults:
  nodes: 5       # processes of the system under test
  clients: 10    # concurrent clients
  rate: 400      # operations per second, over all clients
  timeout: 800ms # after this time, an operation is indeterminate

runs:
  - name: lock-manager-holds
    target: lock-manager
    # One of the locks is held and renewed for seconds, so that it must survive restarts.
    workload: { type: lock, long_locks: 1, long_share: 0 }
    nemesis:
      faults: [kill, pause, partition]  # each round injects every fault once, in random order
      quiet: 200ms..400ms               # time between two faults
      hold: 200ms..500ms                # duration of a fault
    time: 12s
    # The default: every checker must find the history valid, or the run fails.
    expect: valid
    # A pass with little activity proves nothing. This is the minimum evidence.
    evidence:
      ok_operations: 200
      faults_of_each: 1

  - name: double-grant-is-found
    # Reference systems have named bugs that a suite can enable.
    target: { type: lock-manager, bug: double-grant }
    workload: lock
    nemesis: none
    time: 2s
    # The run passes only if this anomaly is found. With a list, one of them is enough.
    expect: double-hold
