# A general test of etcd's watches. published.toml lists the bugs that it finds in old releases.
suite: etcd-watch-bugs
about: etcd's watches deliver each event once and in order, across compactions, kills and partitions

defaults:
  timeout: 1s

runs:
  - name: healthy
    target: { type: etcd, options: { flags: [--watch-progress-notify-interval=100ms] } }
    workload: { type: watch, from: [past, present, future], subscribers: 24, compact_ms: 500 }
    nodes: 1
    clients: 30
    rate: 200
    time: 6s

  # Small batches make compactions slow, so that kills interrupt them.
  - name: kills
    target:
      type: etcd
      options: { flags: [--compaction-batch-limit=4, --heartbeat-interval=10, --election-timeout=100] }
    workload: { type: watch, from: [past, present, future], subscribers: 45, keys: 300, delete_share: 0.6, compact_ms: 1500 }
    nodes: 1
    clients: 50
    rate: 200
    time: 30s
    nemesis: { faults: [kill], quiet: 500ms..1s, hold: 20ms..100ms }

  # A member that is behind gets a snapshot if the leader has restarted, and so has dropped its older entries.
  # Compactions would cancel the watches of that member.
  - name: partitions
    target:
      type: etcd
      options: { flags: [--snapshot-count=10, --pre-vote, --heartbeat-interval=30, --election-timeout=300] }
    workload: { type: watch, from: [past, present, future], subscribers: 36, compact_ms: 0 }
    nodes: 3
    clients: 48
    rate: 80
    time: 30s
    nemesis:
      faults: [{ type: partition, shape: [[n1, n2], [n3]] }, { type: restart, nodes: [n1, n2], signal: kill, down: 50ms }]
      overlap: 2
      interval: 800ms
      quiet: 300ms..700ms
      hold: 1500ms..2s
