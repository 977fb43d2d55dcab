# Patroni manages PostgreSQL servers. By default, its elections ignore timelines; its documentation says so,
# and names the option `check_timeline`. The same page says that with quorum commit, the voters always include
# a server with the latest successful commit
# (https://patroni.readthedocs.io/en/latest/replication_modes.html). But this mode does not imply the option.
# An old primary that was partitioned can win with log entries that only it has, and all others then drop the
# later commits. Found by Tribunal and not yet confirmed by its authors. See
# harness/findings/patroni/README.md for the cause and a standalone reproducer.
suite: patroni-quorum-commit
about: Patroni's quorum commit loses acknowledged commits without check_timeline, if an old primary wins an election

defaults:
  target:
    type: command
    options: &options
      version: [python3, -c, "import patroni.version as v; print('Patroni', v.__version__)"]
      install: apt-get install curl etcd-server postgresql; pip install 'patroni[etcd3,psycopg3]==4.1.5'
      # PostgreSQL refuses to run as root. The last arguments are the synchronous mode and `check_timeline`.
      command: [unshare, --user, --map-user=1000, --map-group=1000, sh, node.sh, quorum, "false"]
      files:
        node.sh: |
          if [ {{node.id}} = n4 ]; then    # only the store in which Patroni keeps its lock
            exec etcd --data-dir etcd --log-level error \
              --listen-client-urls http://{{node.host}}:2379 --advertise-client-urls http://{{node.host}}:2379
          fi
          PATH=$(ls -d /usr/lib/postgresql/*/bin | tail -n 1):$PATH
          if [ {{node.id}} = n1 ]; then
            # On the first primary, a job fills a table, and gives up before it commits.
            while sleep 3; do
              psql -qh {{node.host}} -U postgres -c "BEGIN; CREATE TABLE job AS
                SELECT md5(n::text) FROM generate_series(1, 20000) n; ROLLBACK"
            done 2>/dev/null &
          else
            sleep 5
          fi
          sed -i "s/MODE/$1/; s/CHECK/$2/" patroni.yaml
          exec patroni patroni.yaml
        patroni.yaml: |
          scope: tribunal
          name: {{node.id}}
          restapi: { listen: "{{node.host}}:8008", connect_address: "{{node.host}}:8008" }
          etcd3: { host: "{{peer.n4.host}}:2379" }
          bootstrap:
            dcs:
              synchronous_mode: MODE
              check_timeline: CHECK
              postgresql: { use_pg_rewind: true }
              ttl: 20
              loop_wait: 1
              retry_timeout: 3
            initdb: [data-checksums, { encoding: UTF8 }]
            post_bootstrap: psql -c "CREATE TABLE elements (name text, element bigint)"
          tags: { failover_priority: {{node.index}} }
          postgresql:
            listen: "{{node.host}}:5432"
            connect_address: "{{node.host}}:5432"
            data_dir: postgres
            pg_hba: [host all all all trust, host replication all all trust]
            parameters: { unix_socket_directories: "", wal_sender_timeout: 5s }
            authentication: { superuser: { username: postgres }, replication: { username: replicator } }
      ready:
        command: [sh, -c, "curl -sf {{node.host}}:8008/health || curl -sf {{node.host}}:2379/health"]
      crash: { harmless: ["FATAL:"] }    # PostgreSQL logs each refused connection as FATAL
      leader:
        - sh
        - -c
        - |
          curl -fs {{node.host}}:8008/cluster | sed -n 's/.*"name": "\([^"]*\)", "role": "leader".*/\1/p'
      client:
        operations: [add, members]
        adapter:
          - python3
          - -c
          - |
            import json, sys, urllib.request
            import psycopg

            warnings = []

            def connect(host, seconds):
                """Connects to the primary, as an application does that knows all servers."""
                with urllib.request.urlopen(f"http://{host}:8008/cluster", timeout=seconds) as answer:
                    hosts = [member["host"] for member in json.load(answer)["members"]]
                connection = psycopg.connect(host=",".join(hosts), target_session_attrs="read-write",
                                             user="postgres", connect_timeout=2, autocommit=True)
                connection.add_notice_handler(lambda notice: warnings.append(notice.message_primary))
                return connection

            def perform(request):
                global connection
                if request["type"] == "open":
                    connection = connect(request["host"], request["timeout_ms"] / 1000)
                elif request["type"] == "close":
                    connection.close()
                elif request["f"] == "add":
                    element = request["key"], request["value"]
                    connection.execute("INSERT INTO elements VALUES (%s, %s)", element)
                else:
                    name = [request["key"]]
                    rows = connection.execute("SELECT element FROM elements WHERE name = %s", name)
                    return {"value": [element for element, in rows]}
                return {}

            for line in sys.stdin:
                request = json.loads(line)
                warnings.clear()
                try:
                    answer = {"type": "ok", **perform(request)}
                    if warnings:  # such as "might not have been replicated to the standby"
                        answer = {"type": "info", "error": warnings[0]}
                except Exception as error:
                    answer = {"type": "info", "error": repr(error)}
                print(json.dumps({"id": request["id"], **answer}), flush=True)
  fabric: switch
  workload: { type: set, operations_per_key: 2000 }
  nodes: 4
  clients: 12    # those at n4 find no server
  rate: 60
  time: 62s
  timeout: 5s
  ready: 60s
  recovery: 60s
  # n1 is the first primary. It is partitioned, and n3 replaces it after 20 s. Then n3 is killed, and n1
  # returns. n2 has all commits, but is slower to take the lock, as it is far from etcd.
  nemesis:
    schedule:
      - { at: 2s, hold: 34s, type: partition, shape: [[n1], [n2, n3, n4]] }
      - { at: 32s, hold: 29s, type: kill, nodes: [n3] }
      - { at: 40s, hold: 21s, type: delay, links: [[n2, n4]], by: 300ms }

runs:
  - name: old-primary-wins
    expect: [lost-element]
    finding:
      source: found by Tribunal, not yet confirmed by its authors
      says: >-
        {version} with quorum commit, and without check_timeline, which is the default: an old primary that was
        cut off wins an election, and acknowledged commits are lost, which another server had.

  # Control: without quorum commit, only the synchronous standby may win.
  - name: control-synchronous-mode
    target:
      type: command
      options:
        <<: *options
        command: [unshare, --user, --map-user=1000, --map-group=1000, sh, node.sh, "on", "false"]
    expect: valid

  # Control: servers on an older timeline may not win.
  - name: control-check-timeline
    target:
      type: command
      options:
        <<: *options
        command: [unshare, --user, --map-user=1000, --map-group=1000, sh, node.sh, quorum, "true"]
    expect: valid
