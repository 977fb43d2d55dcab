# See README.md for the cause and a standalone reproducer.
suite: duckdb-torn-metadata
about: DuckDB cannot open its database if a power failure tears a metadata block during a checkpoint

defaults:
  target:
    type: embedded
    options:
      version: [python3, -c, "from importlib.metadata import version; print('DuckDB', version('duckdb'))"]
      install: pip install duckdb==2.0.1
      command: [python3, "{{suite.dir}}/sets.py", --small-log]
      operations: [add, members]
  workload: set
  clients: 2
  rate: 100
  time: 30s

runs:
  # A power failure during the first start can also leave a file that DuckDB refuses, which is not this finding.
  - name: power-failure
    nemesis: [{ type: power-failure, calls: [fsync], paths: [store.db], zeros: false, first_start: false }]
    expect: [unexpected-exit]
    finding:
      source: found by Tribunal, not yet confirmed by its authors
      says: "{version} cannot open its database if a simulated power failure tears a metadata block during a checkpoint."

  # Control: kills at the same calls, which tear nothing.
  - name: control-kill
    nemesis: [{ type: crash-point, calls: [fsync], paths: [store.db], first_start: false }]
    expect: valid
