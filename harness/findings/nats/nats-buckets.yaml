# NATS' key-value store: a bucket is a stream that keeps the last message of each key, with revisions for
# compare-and-set.
suite: nats-buckets
about: "NATS: what key-value buckets promise to readers, and to compare-and-set"

defaults:
  target: nats
  workload: { type: register, read_share: 0.6, cas_share: 0 }
  nodes: 3
  clients: 9
  rate: 200
  time: 10s
  timeout: 2s
  ready: 40s
  recovery: 40s

runs:
  # Until 2.9.20, only the stream's leader compared revisions, and did so before messages in flight had
  # arrived. So a compare-and-set could replace a value that it never saw.
  - name: compare-and-set
    workload: { type: register, read_share: 0.6, cas_share: 0.2 }
    expect: [not-linearizable, stale-read]
    finding:
      source: nats-server#4320 (2023), fixed in 2.9.21
      says: >-
        {version}: a compare-and-set of a key replaces a newer value than the one that it expects, in a
        healthy cluster.

  # Bucket clients usually read from any replica ("direct get"). A partitioned replica is stale.
  - name: any-replica
    target: { type: nats, options: { reads: direct } }
    nemesis:
      schedule: [{ at: 3s, hold: 4s, type: partition, shape: [[n1], [n2, n3]] }]
    expect: [stale-read, not-linearizable]
    finding:
      source: NATS documentation, direct get
      says: "{version}: reads of a key-value bucket miss acknowledged writes, as any replica may answer."

  # Control: no compare-and-set, no partition, and the leader answers reads.
  - name: control-leader
    expect: valid
