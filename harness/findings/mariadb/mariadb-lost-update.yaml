# InnoDB's `repeatable read` reads from a snapshot, but writes to the current row. So a transaction can
# overwrite a change that another one committed after its read. Every definition of repeatable read and of
# snapshot isolation forbids this lost update. Since 2024, `innodb_snapshot_isolation` rejects such a write.
# It is off in MariaDB 10.11, and on from 11.6.2.
#
# Published: similar anomalies in Jepsen's reports on MySQL 8.0.34 (2023) and on MariaDB Galera Cluster
# 12.1.2; MDEV-32898 (the variable), MDEV-35124 (on by default).
suite: mariadb-lost-update
about: "MariaDB: repeatable read loses updates"

defaults:
  # Half of the writes follow a read of the same register. Checked at snapshot isolation, the most that the
  # manual suggests; that level permits everything the control may show.
  workload: { type: rw-register, level: snapshot-isolation }
  ready: 40s
  nodes: 1
  clients: 12
  rate: 600
  time: 5s
  nemesis: none

runs:
  - name: repeatable-read
    target: { type: mariadb, options: { isolation: repeatable-read, snapshot_isolation: false } }
    expect: lost-update
    finding:
      source: Jepsen, MariaDB Galera Cluster 12.1.2
      says: >-
        {version}: at the level "repeatable read", which is its default, and without
        innodb_snapshot_isolation, a transaction can overwrite a change that it has not seen (lost
        update).

  # Control: the server refuses such writes.
  - name: control-snapshot-isolation
    target: { type: mariadb, options: { isolation: repeatable-read, snapshot_isolation: true } }

  # Control: reads take locks.
  - name: control-serializable
    target: { type: mariadb, options: { isolation: serializable } }
