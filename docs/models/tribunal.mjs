// Connects a model or rules (docs/how-to/models.md), or an adapter (docs/how-to/adapters.md), to Tribunal.
// The types are in JSDoc, so TypeScript can import this file with `allowJs`.
import { Console } from "node:console";
import { Socket } from "node:net";
import process from "node:process";
import { createInterface } from "node:readline";

/**
 * The operation that the model is asked about.
 * @typedef {object} Operation
 * @property {string} name
 * @property {Record<string, any>} args
 * @property {boolean} hasResult False if the call was refused, or if its outcome is unknown.
 * @property {any} result What the successful call returned. Tribunal guesses it if the call has no result.
 */

/**
 * Something that an operation may do. A step returns one, or an array if there is a choice.
 * @template State
 * @typedef {{ type: "ok", state: State, result: unknown }
 *   | { type: "refuse", reason: string, result: unknown }
 *   | { type: "reject", reason: string }} Outcome
 */

/**
 * A call in the history that rules examine.
 * @typedef {object} Call
 * @property {number} id
 * @property {number} client
 * @property {string | null} node
 * @property {string} name
 * @property {Record<string, any>} args
 * @property {"ok" | "refused" | "failed" | "unknown"} outcome A failed call had no effect; an unknown one may have.
 * @property {boolean} ok
 * @property {any} result
 * @property {number | null} end The call completed before each call whose id is greater than this.
 * @property {number} start_time
 * @property {number | null} end_time
 * @property {boolean} final
 */

/** @typedef {{ reason: string, calls: number[] }} Violation */

/**
 * @template State
 * @typedef {object} Program
 * @property {(state: State, op: Operation) => Outcome<State> | Outcome<State>[]} [step]
 * @property {State} [initial]
 * @property {boolean} [opaqueIds] `step` reads only ids that every result has, and only stores and compares them.
 * @property {((history: Call[]) => Iterable<Violation>)[]} [rules]
 */

/** Matches any value in an expected result, such as a timestamp. */
export const ANY = "<any>";

/**
 * The operation succeeds with this result, and `state` is the next state. Without a result, any is allowed.
 * @template State
 * @param {State} state
 * @param {[result?: unknown]} result
 * @returns {Outcome<State>}
 */
export function ok(state, ...result) {
  const copy = JSON.parse(toJson(state));
  return { type: "ok", state: copy, result: result.length ? result[0] : ANY };
}

/**
 * The system must refuse the operation, which then changes nothing.
 * @param {string} reason
 * @param {unknown} [result]
 * @returns {Outcome<never>}
 */
export function refuse(reason, result = ANY) {
  return { type: "refuse", reason, result };
}

/**
 * `op.result` is impossible in this state.
 * @param {string} reason
 * @returns {Outcome<never>}
 */
export function reject(reason) {
  return { type: "reject", reason };
}

/**
 * These calls break the rule.
 * @param {string} reason
 * @param {Call[]} calls
 * @returns {Violation}
 */
export function violation(reason, ...calls) {
  return { reason, calls: calls.map((call) => call.id) };
}

/**
 * Like JSON.stringify, but fails on values that it would silently drop or change.
 * @param {unknown} value
 * @returns {string}
 */
function toJson(value) {
  return JSON.stringify(value, (key, item) => {
    const isLost = item === undefined || item instanceof Map || item instanceof Set;
    if (isLost || (typeof item === "number" && !(Math.abs(item) <= Number.MAX_SAFE_INTEGER))) {
      throw new TypeError(`states and results must be JSON, with numbers below 2^53, but "${key}" is ${String(item)}`);
    }
    return item;
  });
}

/**
 * @template State
 * @param {any} question
 * @param {Program<State>} program
 * @returns {object}
 */
function answer(question, { step, initial, opaqueIds, rules = [] }) {
  if (question.type === "rules") {
    /** @type {Call[]} */
    const history = question.history.map((/** @type {Call} */ call) => ({ ...call, ok: call.outcome === "ok" }));
    return { rules: rules.map((rule) => ({ name: rule.name || "unnamed", violations: [...rule([...history])] })) };
  }
  if (!step) throw new TypeError("serve() got no step function, so this program is not a model");
  if (question.type === "initial") return { state: initial ?? null, ...(opaqueIds && { opaque_ids: true }) };
  let needsResult = false;
  const op = {
    name: question.name,
    args: question.args,
    hasResult: "result" in question,
    get result() {
      needsResult = !("result" in question);
      if (needsResult) throw new Error("Tribunal will ask again, with a guessed result");
      return question.result;
    },
  };
  try {
    const outcomes = [step(question.state, op)].flat();
    if (outcomes.length === 0 || !outcomes.every((it) => ["ok", "refuse", "reject"].includes(it?.type))) {
      throw new TypeError("step must return ok(...), refuse(...), reject(...) or an array of them");
    }
    if (!needsResult) return { outcomes };
  } catch (error) {
    if (!needsResult) throw error;
  }
  return { needs_result: true };
}

/**
 * Answers Tribunal's questions until it has no more.
 * @template State
 * @param {Program<State>} program
 */
export function serve(program) {
  globalThis.console = new Console(process.stderr); // console.log stays available for debugging
  createInterface({ input: process.stdin }).on("line", (line) => {
    let text;
    try {
      text = toJson(answer(JSON.parse(line), program));
    } catch (error) {
      text = JSON.stringify({ error: (error instanceof Error && error.stack) || String(error) });
    }
    process.stdout.write(`${text}\n`);
  });
}

/** `throw new Failed(code)` in an adapter: the operation certainly had no effect, and never will. */
export class Failed extends Error {}

/** `throw new Refused(value)` in an adapter: the application declined the operation, with this answer. */
export class Refused extends Error {
  /** @param {unknown} [value] */
  constructor(value = null) {
    super("refused");
    this.value = value;
  }
}

/**
 * What an adapter connects to. A script of `embedded` gets only `node` and `data_dir`.
 * @typedef {{ node: string, addr: string, host: string, port: number, process: number, timeout_ms: number,
 *   data_dir: string }} Node
 */

/**
 * The operation that an adapter must perform.
 * @typedef {object} Invocation
 * @property {string} name
 * @property {any} key
 * @property {any} value
 * @property {any} args The arguments of a custom operation.
 * @property {number | undefined} process The number of the client.
 * @property {number} wait_ms How long a request for a lock may block.
 * @property {boolean} shared Whether it asks for a shared hold.
 * @property {AbortSignal} signal Aborted when the call is cancelled.
 * @property {Record<string, any>} local Keeps a lock's handle, for example, between the calls of this process on this key.
 * @property {any} session The JSON value that this process last assigned here, even at another node.
 */

/**
 * The answer for an exception. For a likely mistake in the code, adds its place, and prints its stack once.
 * @param {any} error
 * @param {Set<string>} shown
 * @param {boolean} isCancelled
 * @returns {object}
 */
function answerError(error, shown, isCancelled) {
  if (error instanceof Failed) return { type: "fail", error: error.message };
  if (error instanceof Refused) return { type: "refused", value: error.value };
  let text = `${String(error)}${error?.cause ? `: ${error.cause}` : ""}`;
  // An AggregateError, as for a host with two addresses, has only its code.
  if (error?.code && !error.message) text += `: ${error.code}`;
  // Tribunal masks the start of a secret before this mark.
  if (text.length > 1000) text = `${text.slice(0, 1000)}…`;
  // `fetch` reports network errors as a TypeError with a cause.
  if (error instanceof ReferenceError || (error instanceof TypeError && !error.cause)) {
    const place = error.stack?.match(/^ +at .*?([^/ (]+:\d+):\d+\)?$/m)?.[1] ?? "an unknown place";
    if (!shown.has(place)) console.error(error.stack);
    shown.add(place);
    return { type: "info", error: { code: "unknown", text: `${text}, at ${place}` } };
  }
  // Libraries report an abort with errors of their own.
  const code = isCancelled ? "cancelled" : "unknown";
  return { type: "info", error: { code: error?.code === "bad-answer" ? error.code : code, text } };
}

/**
 * Makes a call, and cancels it after this fraction of one of the `latencies`.
 * @param {(signal: AbortSignal) => unknown} call
 * @param {number | undefined} fraction
 * @param {number[]} latencies Those of the last such calls, in milliseconds.
 * @param {{ cancelled?: boolean }} extras
 */
async function callAndCancel(call, fraction, latencies, extras) {
  const [controller, start] = [new AbortController(), performance.now()];
  const due = start + (fraction ?? 0) * (latencies[Math.floor(Math.random() * latencies.length)] ?? 1);
  let isOver = false;
  // Timers count whole milliseconds, and many calls take less.
  const schedule = () => (due - performance.now() > 1 ? setTimeout(check, due - performance.now() - 1) : setImmediate(check));
  function check() {
    if (isOver) return;
    if (performance.now() < due) return void schedule();
    extras.cancelled = true;
    controller.abort();
  }
  if (fraction !== undefined) schedule();
  try {
    return await call(controller.signal);
  } finally {
    isOver = true;
    if (!extras.cancelled && latencies.push(performance.now() - start) > 50) latencies.shift();
  }
}

/**
 * @template Key, Value
 * @param {Map<Key, Value>} map
 * @param {Key} key
 * @param {Value} initial
 */
function getOrInsert(map, key, initial) {
  if (!map.has(key)) map.set(key, initial);
  return map.get(key) ?? initial;
}

/**
 * Performs Tribunal's operations until it has no more, and exits. Both functions may be async.
 * @template [Client=Node]
 * @param {(client: Client, op: Invocation) => unknown} invoke Returns the result. After any exception but `Failed` and
 *   `Refused`, the outcome is unknown.
 * @param {(node: Node) => Client | Promise<Client>} [connect] Returns a client, whose `close()` or else `end()` is called
 *   if it has one. The default client is `node`.
 */
export async function serveAdapter(invoke, connect) {
  const write = process.stdout.write.bind(process.stdout);
  // The console and libraries may already hold the stream.
  process.stdout.write = process.stderr.write.bind(process.stderr);
  // Loggers that bypass the stream ask for its descriptor. The stream of a file needs that itself.
  if (process.stdout instanceof Socket) Object.assign(process.stdout, { fd: 2 });
  /** @type {{ client: any, process: number, supports: string[], locals: Map<number, Map<any, object>> } | undefined} */
  let opened;
  const [shown, latencies] = [new Set(), new Map()];

  /**
   * @param {any} request
   * @param {{ cancelled?: boolean, session?: unknown }} extras Gets further fields of the answer.
   */
  async function performOperation(request, extras) {
    if (!opened) throw new Error("not connected");
    const { key, process = opened.process, wait_ms = 0, shared = false, session = null } = request;
    const isCustom = request.f === "custom";
    const { name, value } = isCustom ? request.value : { name: request.f, value: request.value };
    const [client, locals] = [opened.client, getOrInsert(opened.locals, process, new Map())];
    const op = { name, key, value, args: isCustom ? value : {}, process, wait_ms, shared, session, local: locals.get(key) ?? {} };
    const call = (/** @type {AbortSignal} */ signal) => invoke(client, Object.assign(op, { signal }));
    try {
      return { type: "ok", value: (await callAndCancel(call, request.cancel, getOrInsert(latencies, name, []), extras)) ?? null };
    } finally {
      if (Object.keys(op.local).length) locals.set(key, op.local);
      if (op.session != null) extras.session = op.session;
    }
  }

  /** @param {any} request */
  async function openOrClose(request) {
    if (request.type === "close" && "process" in request) {
      opened?.locals.delete(request.process);
      return { type: "ok" };
    }
    const client = opened?.client;
    opened = undefined;
    try {
      await (client?.close ?? client?.end)?.call(client);
    } catch {
      // The connection may be broken already.
    }
    if (request.type !== "open") return { type: "ok" };
    const supports = ["reuse", "share", "cancel", "wait", "readers"].filter((it) => request.supports?.includes(it));
    opened = { client: connect ? await connect(request) : request, process: request.process, supports, locals: new Map() };
    return { type: "ok", ...(request.supports && { value: supports }) };
  }

  /** @param {any} request */
  async function respond(request) {
    /** @type {{ id: number, cancelled?: boolean }} */
    const extras = { id: request.id };
    const performed = request.type === "invoke" ? performOperation(request, extras) : openOrClose(request);
    const response = await performed.catch((error) => answerError(error, shown, extras.cancelled ?? false));
    let text;
    try {
      // JSON would drop a function, and a read without a value means that the key is absent.
      if ("value" in response && toJson(response.value) === undefined) throw new TypeError("the result is not JSON");
      text = toJson({ ...extras, ...response });
    } catch (error) {
      text = JSON.stringify({ id: request.id, type: "info", error: { code: "bad-answer", text: String(error) } });
    }
    await new Promise((resolve) => write(`${text}\n`, resolve));
  }

  for await (const line of createInterface({ input: process.stdin })) {
    const request = JSON.parse(line);
    const responded = respond(request);
    if (request.type !== "invoke" || !opened?.supports.includes("share")) await responded;
  }
  process.exit(0);
}
