# InnoDB's `repeatable read` reads from a snapshot, but writes what is there now: a transaction reads
# a register, another one changes it and commits, and the first one overwrites that change without
# ever having seen it. The update is lost, which every definition of repeatable read, and of
# snapshot isolation, forbids. Since 2024 the server can refuse such a write
# (`innodb_snapshot_isolation`), which is off in MariaDB 10.11, and on from 11.6.2.
#
# Published: of the same class in Jepsen's reports on MySQL 8.0.34 (2023) and on MariaDB Galera Cluster
# 12.1.2; MDEV-32898 (the variable), MDEV-35124 (on by default).
suite: mariadb-lost-update
about: "MariaDB: repeatable read loses updates"

defaults:
  # Half of the writes follow a read of the same register. Judged by snapshot isolation, the most
  # that a reader of the manual may hope for; it permits all that the control may show.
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
