# A Galera node acknowledges a commit once all nodes have certified it in the same order. The others apply it
# a moment later, so a transaction that begins there after the acknowledgement may read stale data: "virtually
# synchronous" replication is not synchronous. `wsrep_sync_wait` makes a node apply earlier commits before a
# statement, but is off by default.
#
# Published: Kingsbury, "MariaDB Galera Cluster 12.1.2", Jepsen.
suite: galera-stale-reads
about: "MariaDB Galera Cluster: a read at another node misses what was committed before it began"

defaults:
  # Each snapshot must contain everything committed before its transaction began. Lost updates are a separate
  # finding, so the servers reject them here. Stale reads are rare on a busy machine, so half of the clients
  # only read.
  workload: { type: list-append, level: strong-snapshot-isolation, keys: 6, readers_share: 0.5 }
  # Nodes join one by one, and each receives a copy of all data.
  ready: 90s
  nodes: 3
  clients: 12
  rate: 1500
  timeout: 3s
  time: 30s
  nemesis: none

runs:
  - name: healthy-cluster
    target: { type: mariadb, options: { galera: {}, snapshot_isolation: true } }
    expect: G-single-realtime
    finding:
      source: Jepsen, MariaDB Galera Cluster 12.1.2
      says: >-
        {version} as a Galera cluster: without wsrep_sync_wait, which is its default, a transaction
        can miss what was committed at another node before it began (stale read), with nothing
        broken.

  # Control: nodes wait before reads, updates, deletes and inserts.
  - name: control-sync-wait
    target: { type: mariadb, options: { galera: { sync_wait: 7 }, snapshot_isolation: true } }
