# Tutorial: an application with a database, a queue and a worker.
suite: shop
runs:
  - name: orders
    target:
      type: command
      options:
        env: { HOST: "{{node.host}}", PORT: "{{node.port}}", DATABASE_URL: "{{db.url}}", REDIS_URL: "{{queue.url}}" }
        groups:
          db: { system: postgres }
          queue: { system: redis }
          migrate: { command: [python3, "{{suite.dir}}/shop.py", migrate], once: true, needs: [db] }
          api: { command: [python3, "{{suite.dir}}/shop.py", api], needs: [migrate, queue] }
          worker: { command: [python3, "{{suite.dir}}/shop.py", worker], ready: { log: worker started }, needs: [migrate, queue] }
        client:
          group: api
          http:
            login: { method: POST, path: /login }
            headers: { Authorization: "Bearer {{login.token}}" }
            operations:
              add: { method: POST, path: "/orders?customer={{key}}&id={{value}}", ok: [202] }
              members: { method: GET, path: "/shipments?customer={{key}}", value: /items, next: "{{body.next}}" }
    workload: { type: set, eventual: true, catch_up_ms: 10000 }
    nemesis: auto
