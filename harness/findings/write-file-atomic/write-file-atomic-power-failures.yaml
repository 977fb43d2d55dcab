suite: write-file-atomic-power-failures
about: whether write-file-atomic leaves whole files after a power failure at any file call
defaults:
  target:
    type: embedded
    options:
      command: [node, "{{suite.dir}}/files.js"]
      operations: [read, write]
  workload:
    type: custom
    rules: [node, "{{suite.dir}}/rules.mjs"]
    operations:
      write: { args: { file: $key, value: $unique } }
      read: { args: { file: $key }, read_only: true }
  clients: 4
  rate: 200
  time: 20s
runs:
  - name: power-failure
    nemesis: [{ type: power-failure, first_start: false }]  # the published bug needs existing data
