suite: nedb-crashes
about: whether NeDB keeps acknowledged inserts after a crash at any file call
defaults:
  target:
    type: embedded
    options:
      command: [node, "{{suite.dir}}/sets.js"]
      operations: [add, members]
  workload: set
  clients: 4
  rate: 200
  time: 20s
runs:
  - name: crash-point
    nemesis: [{ type: crash-point, first_start: false }]  # the published bug needs existing data
