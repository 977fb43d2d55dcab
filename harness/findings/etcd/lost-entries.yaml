# etcd 3.5.0 to 3.5.2: a member that is killed under load may permanently miss an acknowledged write.
suite: etcd-lost-entries
about: etcd's members agree after kills under load

runs:
  - name: kills-under-load
    target: etcd
    # Each client has its own key and stays on one node, so it soon reads its own write there.
    workload: { type: register, keys: 60, operations_per_key: 2000, read_share: 0.6 }
    nodes: 3
    clients: 60
    rate: 3000
    time: 60s
    timeout: 2s
    nemesis: { faults: [kill], quiet: 150ms..500ms, hold: 20ms..100ms }
