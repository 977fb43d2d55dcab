# After a failed fsync, Linux marks the pages as clean, so a retry succeeds without writing them. With
# `data_sync_retry = on`, PostgreSQL trusts that retry and completes its checkpoint. Recovery then starts
# after the log records of those pages, and their rows are lost.
#
# Published: Craig Ringer on pgsql-hackers, 2018 ("fsyncgate", https://wiki.postgresql.org/wiki/Fsync_Errors).
suite: postgres-fsyncgate
about: PostgreSQL loses acknowledged commits if it retries a failed fsync

defaults:
  target:
    type: command
    options: &options
      version: [sh, -c, 'PATH=/usr/lib/postgresql/15/bin:$PATH; v=$(postgres -V) && set -- $v && echo PostgreSQL $3']
      install: apt-get install postgresql
      env: { DATA_SYNC_RETRY: "on" }
      command:
        - sh
        - -ec
        - |
          PATH=/usr/lib/postgresql/15/bin:$PATH
          # Only the table is on the failing disk, as a failed sync of the WAL always stops the server.
          export PGDATA="{{data_dir}}-cluster" PGHOST={{node.host}} PGPORT={{node.port}}
          # PostgreSQL refuses to run as root.
          [ "$(id -u)" != 0 ] || set -- unshare --user --map-user=1000
          if [ ! -d "$PGDATA" ]; then
            "$@" initdb --no-sync --auth=trust --username=tribunal --no-locale
            # Each row gets its own page, as a page that is written again is not lost.
            "$@" postgres --single postgres <<'SQL'
          create tablespace failing location '{{data_dir}}'
          create table elements (k text, v bigint, pad char(500) default '') with (fillfactor = 10) tablespace failing
          SQL
          fi
          while sleep 0.5 && kill -0 $$; do psql -Xqc checkpoint postgres tribunal || true; done &
          exec "$@" postgres -h "$PGHOST" -k '' -c dynamic_shared_memory_type=mmap -c autovacuum=off \
            -c restart_after_crash=off -c data_sync_retry="$DATA_SYNC_RETRY"
      ready: { log: ready to accept connections }
      stop: { signal: INT }
      crash: { patterns: ["PANIC:  "], harmless: ["FATAL:  "] }
      client:
        operations: [add, members]
        adapter:
          - python3
          - -c
          - |
            import json, os, subprocess, sys

            os.environ["PATH"] = "/usr/lib/postgresql/15/bin:" + os.environ["PATH"]
            SQL = {
                "add": "insert into elements values ('{key}', {value}) returning v",
                "members": "select to_json(array(select v from elements where k = '{key}'))",
            }
            for request in map(json.loads, sys.stdin):
                answer = {"id": request["id"], "type": "ok"}
                if request["type"] == "open":
                    url = f"postgresql://tribunal@{request['addr']}/postgres"
                elif request["type"] == "invoke":
                    statement = SQL[request["f"]].format(**request)
                    psql = subprocess.run(["psql", "-XAqtc", statement, url], capture_output=True, text=True)
                    if psql.returncode:
                        answer.update(type="info", error=psql.stderr)
                    else:
                        answer.update(value=json.loads(psql.stdout))
                print(json.dumps(answer), flush=True)
  workload: { type: set, objects: 1 }
  nodes: 1
  clients: 4
  rate: 40
  time: 16s
  timeout: 3s
  ready: 40s
  recovery: 40s
  nemesis:
    schedule:
      - { at: 2s, hold: 4s, type: disk-error, calls: [fsync] }
      # By now, a checkpoint has succeeded.
      - { at: 9s, hold: 200ms, type: power-failure }

runs:
  - name: retry
    expect: [lost-element]
    finding:
      source: Craig Ringer, pgsql-hackers, 2018
      says: >-
        {version} with data_sync_retry = on: after a failed fsync, the next checkpoint succeeds without
        the data, and acknowledged commits are lost in a power failure.

  # Control: by default, the server stops at the first failed fsync, and recovers the rows from its WAL.
  - name: control-panic
    target:
      type: command
      options:
        <<: *options
        env: { DATA_SYNC_RETRY: "off" }
    expect: valid
