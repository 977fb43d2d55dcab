# A Nomad server writes its ID at the first start, never syncs the file, and refuses to start if it is empty.
# See harness/findings/nomad/README.md for the cause and a standalone reproducer.
suite: nomad-node-id
about: a Nomad server does not start again if the power fails soon after its first start

defaults:
  target:
    type: command
    options: &options
      version: [nomad, version]
      install: micromamba install -c conda-forge nomad=1.11.3
      command: [nomad, agent, -config, nomad.hcl]
      files:
        nomad.hcl: |
          data_dir = "{{data_dir}}"
          bind_addr = "{{node.host}}"
          disable_update_check = true
          ports { http = {{node.port}} }
          advertise { http = "{{node.host}}", rpc = "{{node.host}}", serf = "{{node.host}}" }
          server { enabled = true, bootstrap_expect = 1 }
          # Nomad would otherwise look for a Consul agent on this machine.
          consul { address = "unix://no-consul", auto_advertise = false, server_auto_join = false }
      ready: { http: "http://{{node.addr}}/v1/agent/health" }
      client:
        http:
          operations:
            read: { method: GET, path: "/v1/var/{{key}}", absent: [404], value: /Items/value }
            write: { method: PUT, path: "/v1/var/{{key}}", body: '{"Items": {"value": {{json:value}}}}' }
  workload: { type: register, value_bytes: 32 }  # variables hold only strings
  nodes: 1
  clients: 3
  rate: 50
  time: 5s
  timeout: 5s
  nemesis: { schedule: [{ at: 2s, hold: 200ms, type: lose-unsynced }] }

runs:
  - name: first-start
    expect: [unexpected-exit]
    finding:
      source: found by Tribunal, not yet confirmed by its authors; for Consul, consul#3489 (2017)
      says: "{version}: a server does not start again if the power fails soon after its first start."

  # Control: the same fault, but the ID is on the disk before the first start.
  - name: control-synced-id
    target:
      type: command
      options:
        <<: *options
        command:
          - sh
          - -c
          - |
            if [ ! -e server ]; then
              mkdir server
              echo 00000000-0000-4000-8000-000000000001 > server/node-id
              sync server/node-id server .
            fi
            exec nomad agent -config nomad.hcl
    expect: valid
