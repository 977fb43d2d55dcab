# A node of a Galera cluster acknowledges a commit when all nodes have certified it in one order; the
# others apply it a moment later. A transaction that begins at one of them after the acknowledgement
# may still see what was there before: "virtually synchronous" replication is not synchronous. A node
# can wait before a statement until it has what was committed (`wsrep_sync_wait`), which is off by
# default.
#
# Published: Kingsbury, "MariaDB Galera Cluster 12.1.2", Jepsen.
suite: galera-stale-reads
about: "MariaDB Galera Cluster: a read at another node misses what was committed before it began"

defaults:
  # Each snapshot must hold all that had been committed when its transaction began. That updates are
  # lost besides is another finding: here the servers refuse it. Stale reads are rare on a busy machine, so
  # half of the clients only read.
  workload: { type: list-append, level: strong-snapshot-isolation, keys: 6, readers_share: 0.5 }
  # The nodes join one after the other, and each is sent a copy of all data.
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
