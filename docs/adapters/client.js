#!/usr/bin/env node
// An adapter: talks to the server of docs/tutorial.

const METHODS = { read: "GET", write: "PUT", cas: "POST" };

async function main() {
  // Unlike `require`, this also works where package.json says "type": "module".
  const { Failed, serveAdapter } = await import("./tribunal.mjs");
  const http = await import("node:http");

  function connect({ host, port, timeout_ms }) {
    const agent = new http.Agent({ keepAlive: true, maxSockets: 1 });
    const send = (method, path, body) => new Promise((resolve, reject) => {
      const headers = { "Content-Length": Buffer.byteLength(body) };
      const call = http.request({ host, port, agent, method, path, headers }, resolve);
      call.setTimeout(timeout_ms, () => call.destroy(new Error("timeout")));
      call.on("error", reject).end(body);
    });
    return { send, close: () => agent.destroy() };
  }

  // Returns the result. After any exception but `Failed`, the outcome is unknown.
  async function invoke(client, { name, key, value }) {
    if (!METHODS[name]) throw new Failed("not-supported");
    const body = name === "cas" ? value.join(" ") : name === "write" ? String(value) : "";
    const reply = await client.send(METHODS[name], "/" + key, body);
    let text = "";
    for await (const chunk of reply) text += chunk;
    const status = reply.statusCode;
    if (status === 404 && name === "read") return null;
    // The key had another value. With this code, the checker verifies that.
    if (status === 409) throw new Failed("precondition-failed");
    if (status !== 200) throw new Error("status " + status);
    if (name !== "read") return null;
    // Number("") is 0, which would be a wrong answer.
    if (/^-?\d+\s*$/.test(text)) return Number(text);
    throw Object.assign(new Error(text.slice(0, 200)), { code: "bad-answer" });
  }

  await serveAdapter(invoke, connect);
}
main();
