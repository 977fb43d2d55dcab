# A primary acknowledges a commit as soon as it is on its own disk, unless it is told to wait for a
# standby. When the network parts the two, the primary goes on until whoever manages the failover has
# stopped it, here after 2 s of silence; then the standby is promoted, which never had what was
# committed meanwhile. When the network is whole again, the old primary becomes a standby of the new
# one, and drops it.
#
# Published: Patroni documentation, "Replication modes": in asynchronous mode the cluster is allowed
# to lose some committed transactions.
#
# At no time do both take writes: a primary that was stopped comes back only as a standby of the other.
# None is sent to the old primary after the new one was promoted: clients stay with the primary that
# they know until it ends their connections, then ask both nodes.
suite: postgres-failover
about: PostgreSQL loses acknowledged commits when an asynchronous standby is promoted

defaults:
  nodes: 2
  clients: 10
  time: 14s
  timeout: 2s
  ready: 40s
  rate: 200
  recovery: 40s
  workload: { type: set, operations_per_key: 2000 }
  nemesis:
    schedule:
      - { at: 1500ms, hold: 8s, type: partition, shape: [[n1], [n2]] }

runs:
  - name: asynchronous
    target: { type: postgres, options: { failover: 2s } }
    expect: [lost-element]
    finding:
      source: Patroni documentation, Replication modes
      says: >-
        {version} with asynchronous replication: commits that a primary acknowledged while it was cut
        off from its standby, before it was stopped, are lost once that standby is promoted.

  # Control: a commit waits until the standby has it. What was committed on one side only was never
  # acknowledged.
  - name: control-synchronous
    target:
      type: postgres
      options: { failover: 2s, synchronous_standby_names: 'ANY 1 (*)' }
    expect: valid
