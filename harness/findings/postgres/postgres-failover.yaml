# By default, a primary acknowledges a commit once it is on its own disk. During a partition, it keeps
# committing until the failover manager stops it, here after 2 s of silence. The standby is then promoted
# without those commits. When the partition heals, the old primary becomes a standby and discards them.
#
# Published: Patroni documentation, "Replication modes": in asynchronous mode the cluster is allowed
# to lose some committed transactions.
#
# The two never accept writes at the same time: a stopped primary returns only as a standby. No write reaches
# the old primary after the promotion: clients stay with their primary until it closes their connections, and
# then query both nodes.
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

  # Control: a commit waits for the standby, so commits on only one side are never acknowledged.
  - name: control-synchronous
    target:
      type: postgres
      options: { failover: 2s, synchronous_standby_names: 'ANY 1 (*)' }
    expect: valid
