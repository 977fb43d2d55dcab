// Two writers set one key five times. A third document applies these updates in order, and out of order.
const Y = require("yjs");

// The client ids are fixed, because Yjs retries the pending updates of the higher one first.
const [a, b] = [2, 1].map((clientID) => Object.assign(new Y.Doc(), { clientID }));
/** @type {Uint8Array[]} */
const updates = [];
for (const [value, writer] of [a, b, a, b, b].entries()) {
  for (const update of updates) Y.applyUpdate(writer, update);
  writer.once("update", (/** @type {Uint8Array} */ update) => updates.push(update));
  writer.getMap("entries").set("key", value);
}

for (const [name, order] of Object.entries({ "control, in order": [0, 1, 2, 3, 4], reordered: [4, 2, 0, 1, 3] })) {
  const replica = new Y.Doc();
  for (const index of order) Y.applyUpdate(replica, updates[index]);
  console.log(`${name}:`, replica.getMap("entries").toJSON());
}
