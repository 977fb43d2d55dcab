# Power failures of a single Redis, for each kind of file in which it keeps data. Every change is saved before
# it counts as acknowledged. See README.md.
suite: redis-files
about: Redis loses saved users and snapshots in a power failure, or refuses its log

defaults:
  workload: set
  nodes: 1
  clients: 3
  rate: 100
  time: 15s
  nemesis: [{ type: power-failure, first_start: false }]  # the published bug needs existing data

runs:
  - name: users
    target:
      type: command
      options: &options
        version: [redis-server, --version]
        install: apt-get install redis-server
        command:
          - sh
          - -c
          - |
            [ -e users.acl ] || { touch users.acl && sync users.acl .; }
            exec redis-server --bind {{node.host}} --port {{node.port}} --protected-mode no --save "" $OPTIONS
        env: { OPTIONS: --aclfile users.acl }
        client: { adapter: [python3, "{{suite.dir}}/sets.py", users], operations: [add, members] }

  - name: snapshot
    target:
      type: command
      options:
        <<: *options
        env: { OPTIONS: --dbfilename dump.rdb }
        client: { adapter: [python3, "{{suite.dir}}/sets.py", snapshot], operations: [add, members] }

  - name: log
    target:
      type: command
      options:
        <<: *options
        env: { OPTIONS: --appendonly yes --appendfsync always }
        client: &log { adapter: [python3, "{{suite.dir}}/sets.py", log], operations: [add, members] }

  # Older releases, such as Debian's, reject this option.
  - name: log-with-repair
    target:
      type: command
      options:
        <<: *options
        env: { OPTIONS: --appendonly yes --appendfsync always --aof-load-corrupt-tail-max-size 4096 }
        client: *log
