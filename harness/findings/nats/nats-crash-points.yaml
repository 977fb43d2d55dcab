# A single NATS server crashes at each of its file calls, while clients publish and update streams. See README.md.
suite: nats-crash-points
about: NATS JetStream loses a stream if it crashes while it rewrites the stream's metadata

defaults:
  workload: set
  nodes: 1
  clients: 3
  rate: 100
  time: 15s
  nemesis: [{ type: crash-point, first_start: false }]  # the published bug needs existing data
  assertions: false   # the only ones are those that Debian compiles into newer releases

runs:
  - name: same-configuration
    target:
      type: command
      options: &options
        version: [nats-server, --version]
        install: apt-get install nats-server
        command: [nats-server, --jetstream, --store_dir, "{{data_dir}}", --addr, "{{node.host}}", --port, "{{node.port}}"]
        client: { adapter: [python3, "{{suite.dir}}/streams.py", same], operations: [add, members] }

  - name: changed-configuration
    target:
      type: command
      options:
        <<: *options
        client: { adapter: [python3, "{{suite.dir}}/streams.py", changed], operations: [add, members] }
