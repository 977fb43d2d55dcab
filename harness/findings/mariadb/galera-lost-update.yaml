# Galera certifies only the writes of a transaction, and InnoDB reads from a snapshot but writes to the
# current row. So in a healthy cluster, a transaction can overwrite a change that another one committed after
# its read, on the same node or another. Snapshot isolation forbids this lost update.
# `innodb_snapshot_isolation` rejects such a write, but is off in MariaDB 10.11.
#
# Published: Kingsbury, "MariaDB Galera Cluster 12.1.2", Jepsen.
suite: galera-lost-update
about: "MariaDB Galera Cluster: repeatable read loses updates in a healthy cluster"

defaults:
  # Half of the writes follow a read of the same register.
  workload: { type: rw-register, level: snapshot-isolation }
  # Nodes join one by one, and each receives a copy of all data.
  ready: 90s
  nodes: 3
  clients: 12
  rate: 600
  timeout: 3s
  time: 5s
  nemesis: none

runs:
  - name: healthy-cluster
    target: { type: mariadb, options: { galera: {}, snapshot_isolation: false } }
    expect: lost-update
    finding:
      source: Jepsen, MariaDB Galera Cluster 12.1.2
      says: >-
        {version} as a Galera cluster: at the level "repeatable read", which is its default, and
        without innodb_snapshot_isolation, a transaction can overwrite a change that it has not seen
        (lost update), with nothing broken.

  # Control: the server refuses such writes.
  - name: control-snapshot-isolation
    target: { type: mariadb, options: { galera: {}, snapshot_isolation: true } }
