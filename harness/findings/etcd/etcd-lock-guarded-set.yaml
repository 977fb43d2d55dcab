# An etcd lock does not protect the data it guards. Each client adds to a set: lock, read, write, unlock. A
# server is paused for 3.5 s in between, and leases last 2 s. The write takes effect after the lock has passed
# to another client, and overwrites acknowledged additions.
#
# Jepsen, etcd 3.4.3 (2020); M. Kleppmann, "How to do distributed locking" (2016). This is a limit of locks,
# not a defect of etcd. Since 3.4, its documentation says that the guarded resource must check the lock's key
# or revision.
suite: etcd-lock-guarded-set
about: a set that is guarded by etcd's locks loses acknowledged additions when a server stands still

defaults:
  nodes: 5
  clients: 10
  time: 14s
  timeout: 8s
  rate: 60
  workload: { type: set, operations_per_key: 1000 }
  nemesis:
    faults: [{ type: pause, nodes: minority }]
    quiet: 300ms..600ms
    hold: 3500ms

runs:
  - name: lost-additions
    target: { type: etcd, options: { lease_ttl: 2, think: 20ms } }
    expect: [lost-element]
    finding:
      source: Jepsen, etcd 3.4.3 (2020); Kleppmann (2016)
      says: >-
        {version}: a set guarded by etcd's locks (lock, read, write, unlock; leases of 2 s) loses
        acknowledged additions when servers stand still for 3.5 s: the lock has been granted to others
        before the write under it takes effect.

  # The same without faults: the clients themselves pause for longer than their lease.
  - name: lost-additions-of-slow-clients
    target: { type: etcd, options: { lease_ttl: 2, think: 2500ms } }
    nemesis: none
    expect: [lost-element]
    finding:
      source: Jepsen, etcd 3.4.3 (2020); Kleppmann (2016)
      says: >-
        {version}: a set guarded by etcd's locks (lock, read, write, unlock; leases of 2 s) loses
        acknowledged additions when clients stand still between read and write for 2.5 s.

  # Control: without pauses, nothing is lost.
  - name: control-no-fault
    target: { type: etcd, options: { lease_ttl: 2, think: 20ms } }
    nemesis: none
    expect: valid

  # Control: the same pauses, but each write is a transaction that checks that the lock's key still exists.
  # Locks are still held twice, but nothing is lost.
  - name: control-fenced
    target: { type: etcd, options: { lease_ttl: 2, think: 20ms, guard: fenced } }
    expect: valid
