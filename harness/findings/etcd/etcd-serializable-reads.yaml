# etcd answers serializable reads from the node's own data, so a partitioned node keeps returning old values.
# This is documented ("may be stale"); the suite shows how soon it happens. Linearizable reads, the default,
# wait for a quorum.
suite: etcd-serializable-reads
about: serializable reads of etcd are stale on a node that is cut off, linearizable ones never

defaults:
  nodes: 3
  clients: 6
  time: 8s
  timeout: 2s
  workload: register
  nemesis:
    # Clients still reach the partitioned node.
    faults: [{ type: partition, shape: one }]
    quiet: 300ms..600ms
    hold: 1500ms..2s

runs:
  - name: stale-reads
    target: { type: etcd, options: { reads: serializable } }
    expect: [stale-read, not-linearizable]
    finding:
      source: etcd's documentation
      says: >-
        {version}: serializable reads return values that were overwritten before they were asked for,
        as long as a node is cut off from the leader.

  # Control: the same partitions, with default reads.
  - name: control-linearizable-reads
    target: { type: etcd, options: { reads: linearizable } }
    expect: valid
