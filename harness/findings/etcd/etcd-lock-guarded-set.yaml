# A lock of etcd does not protect what it guards. Each client adds to a set in the manner of a
# textbook: lock, read, write back, unlock. A server stands still for 3.5 s in the middle of that,
# leases last 2 s: the write goes through when the lock has long been another's, and what others
# added meanwhile, and were told was added, is gone.
#
# Jepsen, etcd 3.4.3 (2020); M. Kleppmann, "How to do distributed locking" (2016). It is no defect of
# the store but of what locks can do; etcd's documentation says since 3.4 that whatever is guarded
# must look at the lock's key or revision itself.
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

  # The same without any fault, by clients that stand still themselves, for longer than their lease.
  - name: lost-additions-of-slow-clients
    target: { type: etcd, options: { lease_ttl: 2, think: 2500ms } }
    nemesis: none
    expect: [lost-element]
    finding:
      source: Jepsen, etcd 3.4.3 (2020); Kleppmann (2016)
      says: >-
        {version}: a set guarded by etcd's locks (lock, read, write, unlock; leases of 2 s) loses
        acknowledged additions when clients stand still between read and write for 2.5 s.

  # Control: nobody stands still, nothing is lost.
  - name: control-no-fault
    target: { type: etcd, options: { lease_ttl: 2, think: 20ms } }
    nemesis: none
    expect: valid

  # Control: the same pauses, but what is written is written in a transaction that compares whether
  # the lock's key still exists. Locks are still held twice; nothing is lost.
  - name: control-fenced
    target: { type: etcd, options: { lease_ttl: 2, think: 20ms, guard: fenced } }
    expect: valid
