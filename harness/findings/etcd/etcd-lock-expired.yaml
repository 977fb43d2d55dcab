# etcd's Lock RPC grants a lock under a lease that expired while the client waited, and grants it to the next
# client too. No fault is needed, only a client that waits for longer than its lease.
#
# Found by Jepsen in etcd 3.4.3 (2020) and reported as etcd-io/etcd#11456; Debian 12 still has it. Clients
# follow the documentation: they create a lease of 2 s, call Lock under it, and hold the lock once the call
# returns. A hold counts only if etcd's own history shows that the lock's key did not exist at the revision of
# the grant, or if the lease could be renewed after the answer. So a slow client cannot cause this finding.
suite: etcd-lock-expired
about: etcd's Lock RPC grants a lock under a lease that has expired, without any fault

defaults:
  nodes: 3
  clients: 5
  time: 12s
  timeout: 12s
  nemesis: none
  # Long holds mean few operations, and there are no final reads.
  evidence: { ok_operations: 25, final_reads: 0 }
  # One lock, held for more than half a lease: the third client in the queue waits too long.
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

  # Control: clients renew the lease after the answer, and hold the lock only if that succeeds.
  - name: control-lease-looked-at
    target: { type: etcd, options: { lease_ttl: 2, trust: lease } }
    expect: valid
