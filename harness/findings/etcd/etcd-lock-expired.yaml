# etcd's Lock RPC says "acquired" on a lease that has run out while its client waited, and gives the
# lock to the next client as well. No fault is needed: only somebody who waits longer than a lease.
#
# Found by Jepsen in etcd 3.4.3 (2020), reported as etcd-io/etcd#11456; Debian 12 still has it.
# The clients do what the documentation of the Lock RPC says: a lease of 2 s, a Lock request under
# it, and when that is answered they have the lock. A hold is only believed in where the store's own
# history shows that the lock's key did not exist at the revision at which it was granted, or the
# lease could be prolonged after the answer: what is found here is etcd's, not a slow client's.
suite: etcd-lock-expired
about: etcd's Lock RPC grants a lock under a lease that has expired, without any fault

defaults:
  nodes: 3
  clients: 5
  time: 12s
  timeout: 12s
  nemesis: none
  # Long holds make few operations, and there is nothing to read in the end.
  evidence: { ok_operations: 25, final_reads: 0 }
  # One lock that is held for longer than half a lease: the third in the queue waits too long.
  workload:
    { type: mutex, locks: 1, hold: 1200ms..1500ms, renew_share: 0, reenter_share: 0, try_share: 0,
      stranger_share: 0, long_share: 0, abandon_share: 0 }

runs:
  - name: lock-on-an-expired-lease
    target: { type: etcd, options: { lease_ttl: 2, trust: answer } }
    expect: [double-hold]
    finding:
      source: Jepsen, etcd 3.4.3 (2020); etcd#11456
      says: >-
        {version}: the Lock RPC answers that the lock is acquired under a lease that expired while the
        client waited, and grants it to the next client too: two clients hold it at once, in a healthy
        cluster (clients that take the answer for the lock, leases of 2 s).

  # Control: clients that prolong the lease once more after the answer, and take the lock for theirs
  # only if that succeeds.
  - name: control-lease-looked-at
    target: { type: etcd, options: { lease_ttl: 2, trust: lease } }
    expect: valid
