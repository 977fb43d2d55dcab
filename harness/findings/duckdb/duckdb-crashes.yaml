suite: duckdb-crashes
about: whether DuckDB keeps committed rows after a crash at any file call
defaults:
  workload: set
  clients: 4
  rate: 200
  time: 10s
  nemesis: [{ type: crash-point, first_start: false }]  # the published bug needs existing data
runs:
  - name: checkpoint-at-start
    target:
      type: embedded
      options:
        command: [python3, "{{suite.dir}}/sets.py", --checkpoint]
        operations: [add, members]
  - name: continued-log
    target:
      type: embedded
      options:
        command: [python3, "{{suite.dir}}/sets.py"]
        operations: [add, members]
