# PostgreSQL's `repeatable read` is snapshot isolation. Adya's repeatable read (PL-2.99), which formalizes the
# standard's, forbids cycles of item anti-dependencies. Snapshot isolation permits them: two transactions each
# read what the other overwrites, and both commit (write skew, G2-item). Neither level is stronger than the
# other, so the name is misleading.
#
# Published: Kingsbury, "PostgreSQL 12.3", Jepsen 2020; Berenson et al., "A Critique of ANSI SQL
# Isolation Levels", SIGMOD 1995.
suite: postgres-write-skew
about: "PostgreSQL: repeatable read allows write skew (G2-item)"

defaults:
  workload: { type: list-append, keys: 6 }
  ready: 40s
  nodes: 1
  clients: 12
  rate: 600
  timeout: 3s
  time: 6s
  nemesis: none

runs:
  - name: repeatable-read
    target: { type: postgres, options: { isolation: repeatable-read } }
    expect: G2-item
    finding:
      source: Jepsen, PostgreSQL 12.3 (2020)
      says: >-
        {version}: at the level "repeatable read", two transactions can each read what the other
        overwrites, and both commit (G2-item): it is snapshot isolation.

  # Control: the same load, at the level that forbids it.
  - name: control-serializable
    target: { type: postgres, options: { isolation: serializable } }
