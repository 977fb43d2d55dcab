"""Applies three updates of a map to a second document, in order and in reverse order."""

from pycrdt import Doc, Map

source = Doc()
entries = source.get("entries", type=Map)
updates: list[bytes] = []
subscription = source.observe(lambda event: updates.append(event.update))
entries["a"] = "1"
entries["a"] = "2"
entries["b"] = "3"

for name, order in (("control, in order", updates), ("reversed", updates[::-1])):
    replica = Doc()
    for update in order:
        replica.apply_update(update)
    print(f"{name}: {dict(sorted(replica.get('entries', type=Map).items()))}")
