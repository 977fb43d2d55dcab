# Oxigraph is a graph database with the query language SPARQL. It "ensures the 'repeatable read' isolation
# level" (https://docs.rs/oxigraph/0.5.13/oxigraph/store/struct.Store.html). But since 0.5.0, concurrent
# updates of a database on disk can be lost, and a counter then has several values at once. See
# harness/findings/oxigraph/README.md for the cause and a standalone reproducer.
suite: oxigraph-lost-updates
about: Oxigraph loses updates of a database on disk

defaults:
  target:
    type: command
    options: &options
      version: [oxigraph, --version]
      install: pip install oxigraph==0.5.13
      command: [oxigraph, serve, --bind, "{{node.addr}}", --location, database]
      client:
        operations: [increment, count]
        adapter:
          - python3
          - -c
          - |
            import json, sys, urllib.request

            ADD = """DELETE { <%s> <value> ?old } INSERT { <%s> <value> ?new }
                     WHERE { OPTIONAL { <%s> <value> ?old } BIND(COALESCE(?old, 0) + %d AS ?new) }"""

            def post(kind, text):
                headers = {"Content-Type": f"application/sparql-{kind}", "Accept": "application/sparql-results+json"}
                request = urllib.request.Request(f"http://{addr}/{kind}", text.encode(), headers)
                with urllib.request.urlopen(request, timeout=seconds) as answer:
                    return answer.read()

            def count(counter):
                answer = json.loads(post("query", "SELECT (MAX(?n) AS ?max) WHERE { <%s> <value> ?n }" % counter))
                rows = answer["results"]["bindings"]
                return int(rows[0]["max"]["value"]) if rows and rows[0] else 0

            for line in sys.stdin:
                request = json.loads(line)
                answer = {"id": request["id"], "type": "ok"}
                try:
                    if request["type"] == "open":
                        addr, seconds = request["addr"], request["timeout_ms"] / 1000
                    elif request.get("f") == "count":
                        answer["value"] = count(request["key"])
                    elif request.get("f") == "increment":
                        key = request["key"]
                        post("update", ADD % (key, key, key, request["value"]))
                except Exception as error:
                    answer |= {"type": "info", "error": repr(error)}
                print(json.dumps(answer), flush=True)
  workload: { type: counter, objects: 1, falls: false }
  nodes: 1
  clients: 16
  time: 10s
  timeout: 3s
  ready: 20s
  nemesis: none

runs:
  - name: on-disk
    expect: [out-of-bounds]
    finding:
      source: Oxigraph's changelog, 0.5.0 (2025)
      says: "{version}: of two updates of a counter, one is lost, if the database is on disk."

  # Control: the database is in memory.
  - name: control-in-memory
    target:
      type: command
      options:
        <<: *options
        command: [oxigraph, serve, --bind, "{{node.addr}}"]
    expect: valid
