suite: payments
about: a payments API that retries at its provider, with and without a stable idempotency key
defaults:
  workload:
    type: custom
    rules: [python3, "{{suite.dir}}/payments.py"]
    catch_up_ms: 0 # this API has no background work to wait for
    operations:
      pay: { args: { customer: $key, order: $id } }
      statement: { args: { customer: $key }, final: true, group: provider }
  nemesis: [lose-reply]
  clients: 8
  rate: 200
  time: 8s
runs:
  - name: right
    target:
      type: command
      options: &options
        groups:
          api: &api
            command: [python3, "{{suite.dir}}/systems/payments.py", "{{node.addr}}", "{{data_dir}}"]
            env: { PROVIDER: "{{provider.addr}}" }
            needs: [provider]
          provider: &provider
            command: [python3, "{{suite.dir}}/systems/provider.py", "{{node.addr}}", "{{data_dir}}"]
        client:
          group: api
          http:
            operations:
              pay: { method: POST, path: /pay, body: "{{json:args}}" }
              statement: { method: POST, path: /statement, body: "{{json:args}}" }
  - name: bug
    target:
      type: command
      options:
        <<: *options
        groups:
          api:
            <<: *api
            command: [python3, "{{suite.dir}}/systems/payments.py", "{{node.addr}}", "{{data_dir}}", --bug]
          provider: *provider
