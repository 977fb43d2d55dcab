suite: pyturso-power-failures
about: whether Turso keeps committed rows after a power failure at any file call
defaults:
  target:
    type: embedded
    options:
      command: [python3, "{{suite.dir}}/sets.py"]
      operations: [add, members]
  workload: set
  clients: 4
  rate: 200
  time: 10s
runs:
  - name: power-failure
    nemesis: [{ type: power-failure, first_start: false }]  # the published bug needs existing data
