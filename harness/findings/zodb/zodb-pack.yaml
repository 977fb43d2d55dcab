# See README.md for the causes and standalone reproducers.
suite: zodb-pack
about: ZODB can lose committed transactions if it crashes during or after pack()

defaults:
  target:
    type: embedded
    options: &options
      version: [python3, -c, "from importlib.metadata import version; print('ZODB', version('ZODB'))"]
      install: pip install ZODB==6.4
      command: [python3, "{{suite.dir}}/sets.py", --pack]
      operations: [add, members]
  workload: set
  clients: 2
  rate: 100
  time: 15s

runs:
  - name: kill
    nemesis: &kill { faults: [{ type: crash-point, calls: [rename, fsync], first_start: false }], quiet: 300ms..900ms }
    expect: [lost-element]
    finding:
      source: found by Tribunal, not yet confirmed by its authors
      says: "{version} can lose committed transactions if it is killed during pack()."

  # Without `zeros: false`, ZODB can refuse to start after an incomplete commit, even if it never packs.
  - name: power-failure
    # Not at the renames, so that the finding of the run `kill` cannot occur.
    nemesis: &power { faults: [{ type: power-failure, calls: [write], paths: [Data.fs, Data.fs.tmp], zeros: false, first_start: false }], quiet: 300ms..900ms }
    expect: [lost-element]
    finding:
      source: found by Tribunal, not yet confirmed by its authors
      says: "{version} can lose committed transactions if the power fails soon after pack()."

  # Controls: the same faults, without pack().
  - name: control-kill
    target: &no-pack
      type: embedded
      options:
        <<: *options
        command: [python3, "{{suite.dir}}/sets.py"]
    nemesis: *kill
    expect: valid

  - name: control-power-failure
    target: *no-pack
    nemesis: *power
    expect: valid
