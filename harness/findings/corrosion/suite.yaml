# corrosion, with its authors' assertions. README.md explains how to build it.
suite: corrosion

defaults:
  target:
    type: command
    options:
      command: [corrosion, --config, corrosion.toml, agent]
      version: [corrosion, --version]
      files:
        corrosion.toml: |
          [db]
          path = "state.db"
          schema_paths = ["{{suite.dir}}/schema.sql"]
          [api]
          addr = "{{node.addr}}"
          [gossip]
          addr = "{{node.host}}:8787"
          client_addr = "{{node.host}}:0"
          bootstrap = ["{{peer.n1.host}}:8787", "{{peer.n2.host}}:8787"]
          plaintext = true
          max_mtu = 1372
          disable_gso = true
          idle_timeout_secs = 5      # until then, nodes talk to the dead process of a restarted one
          [admin]
          path = "admin.sock"
          [perf]
          max_sync_backoff = 2
          wal_threshold_mb = 1
          [log]
          colors = false
      # With this variable, corrosion also checks its own health, as it does at Antithesis.
      env: { ANTITHESIS_OUTPUT_DIR: "{{data_dir}}" }
      client: { adapter: [python3, "{{suite.dir}}/client.py"], operations: [read, write, add, members] }
  nodes: 3
  fabric: switch          # nodes talk over QUIC, so UDP
  clients: 9
  rate: 150
  time: 15s
  timeout: 2s

runs:
  - name: set-without-faults
    workload: { type: set, settle_ms: 5000 }
  - name: set
    workload: { type: set, settle_ms: 20000 }
    nemesis: { faults: [kill, pause, partition], quiet: 500ms..1s, hold: 500ms..3s }
  - name: registers-without-faults
    workload: { type: convergence, settle_ms: 5000 }
  - name: registers
    workload: { type: convergence, settle_ms: 20000 }
    nemesis: { faults: [kill, pause, partition], quiet: 500ms..1s, hold: 500ms..3s }
