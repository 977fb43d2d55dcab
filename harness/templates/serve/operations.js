// A timeline that fetches its operations: those in view and one more view on either side, so that
// panning needs no request.
const EMPTY = { index: [], returned: [], time: [], took: [], outcome: [], kind: [], lane: [], process: [],
  node: [], key: [], asked: [], ended: [], reason: [] };

async function fetchJson(address) {
  const answer = await fetch(address);
  if (answer.status === 404) return null;
  if (!answer.ok) throw new Error(`${address} was answered with ${answer.status}`);
  const json = await answer.json();
  return answer.status === 202 ? { progress: json } : json;
}

// Polls until the server has built the index.
async function fetchFrame(base, onProgress) {
  for (;;) {
    const frame = await fetchJson(`${base}/frame.json`);
    if (!frame) throw new Error("the run has no history");
    if (!frame.progress) return frame;
    onProgress(frame.progress);
  }
}

class FetchedTimeline extends Timeline {
  constructor(record, view, canvas, overview, base, total) {
    super(record, view, canvas, overview);
    Object.assign(this, { base, total, loaded: null, loading: false, failed: null, fetches: 0 });
    this.held = () => {};
    view.drawings.push(() => this.need());
  }

  get pixels() {
    return Math.max(this.canvas.clientWidth - GUTTER - MARGIN, 200);
  }

  // Whether the fetched operations cover the view at full resolution, with room to pan.
  get suffices() {
    const { loaded, view } = this;
    if (!loaded || loaded.filter !== this.filter) return false;
    const width = view.to - view.from, room = width * 0.3;
    const covers = loaded.from <= Math.max(view.from - room, 0) && loaded.to >= Math.min(view.to + room, view.end);
    return covers && (!loaded.thinned || loaded.each <= width / this.pixels * 1.05);
  }

  need() {
    if (!this.loading && !this.suffices && !this.failed) this.load().catch((error) => {
      this.failed = error;
      this.held();
    });
  }

  // `op` names a call that is needed, whatever the filter and the resolution.
  async load(op = this.record.calls.index[this.selected], view = this.view) {
    this.loading = true;
    try {
      const { filter } = this, width = view.to - view.from;
      const from = Math.max(Math.floor(view.from - width), 0), to = Math.min(Math.ceil(view.to + width), view.end);
      const each = width / this.pixels, pixels = Math.ceil((to - from) / each);
      const asked = new URLSearchParams({ from, to, pixels, filter });
      if (op !== undefined) asked.set("op", op);
      const window = await fetchJson(`${this.base}/window.json?${asked}`);
      if (!window?.calls) throw new Error("the index is gone; load the page again");
      this.hold(window);
      this.loaded = { from, to, each, thinned: window.thinned, filter, found: window.found };
      if (filter === this.filter) this.found = window.found;
      this.fetches++;
      this.held();
    } finally {
      this.loading = false;
    }
    this.view.redraw();
  }

  hold({ texts, calls }) {
    const { record } = this;
    const selected = this.selected === null ? null : record.calls.index[this.selected];
    record.texts = texts;
    record.calls = layOutCalls(calls);
    record.lanes = layOutLanes(record.calls, record.lanes.length);
    layOutAnomalies(record);
    const id = selected === null ? -1 : firstFrom(record.calls.index, selected);
    this.selected = record.calls.index[id] === selected ? id : null;
  }

  setFilter(filter) {
    this.found = filter === this.loaded?.filter ? this.loaded.found : null;
    this.filter = filter;
    this.view.redraw();
  }

  async open(index, keepsView) {
    const one = await this.fetchCall(index);
    if (!one) return false;
    if (!keepsView) this.showCall(one.calls.start[0], one.calls.end[0]);
    while (this.loading) await new Promise(requestAnimationFrame);
    await this.load(index);
    const id = firstFrom(this.record.calls.index, index);
    if (this.record.calls.index[id] === index) this.select(id);
    return true;
  }

  // The next client may have no call near the view.
  async stepLane(by) {
    const { calls, lanes, end } = this.record;
    const next = this.selected === null ? lanes.at(by > 0 ? 0 : -1) : lanes[calls.lane[this.selected] + by];
    if (next?.ids.length === 0) {
      while (this.loading) await new Promise(requestAnimationFrame);
      await this.load(undefined, { from: 0, to: end, end });
    }
    super.stepLane(by);
  }

  async fetchDetails(id) {
    const one = await this.fetchCall(this.record.calls.index[id]);
    return one && [one, 0];
  }

  // A record that holds one call with all its texts.
  async fetchCall(index) {
    const one = await fetchJson(`${this.base}/call.json?op=${index}`);
    return one?.calls ? { ...this.record, texts: one.texts, calls: layOutCalls(one.calls) } : null;
  }
}

// Shows how many operations are fetched.
function showCounts({ loaded, failed, record, total }) {
  const number = (n) => n.toLocaleString("en");
  byId("reading").hidden = !failed;
  if (failed) byId("reading").textContent = `Operations cannot be fetched: ${failed.message}`;
  if (!loaded) return;
  byId("shown").textContent = loaded.thinned ? `${number(total)} operations, as many drawn as the screen can tell apart`
    : `${number(record.calls.count)} of ${number(total)} operations fetched`;
}

// Adds the leaders, stalls and faults of this run to the legend.
function showLegend(frame) {
  byId("leads").hidden = frame.leaders.length === 0;
  byId("stalls").hidden = frame.stalls.length === 0;
  const kinds = new Map(frame.faults.map(({ name, colour }) => [name, colour]));
  const [keys, most] = [byId("legend").querySelector(".keys"), 32];
  for (const [name, colour] of [...kinds].slice(0, most)) {
    const mark = document.createElementNS("http://www.w3.org/2000/svg", "svg");
    const square = document.createElementNS("http://www.w3.org/2000/svg", "rect");
    const set = (element, attributes) => Object.entries(attributes).forEach(([key, value]) => element.setAttribute(key, value));
    set(mark, { class: "swatch", viewBox: "0 0 10 10", "aria-hidden": "true" });
    set(square, { width: 10, height: 10, rx: 2, fill: colour });
    mark.append(square);
    const item = document.createElement("li");
    item.append(mark, name);
    keys.before(item);
  }
}

async function startOperations() {
  const base = byId("operations").dataset.run;
  const frame = await fetchFrame(base, ({ read, of }) => {
    byId("reading").textContent = `Reading the history: ${Math.round(read / Math.max(of, 1) * 100)} % of ${(of / 1e6).toFixed(0)} MB …`;
  });
  const record = layOut({ ...frame, calls: EMPTY, texts: [""] });
  byId("reading").hidden = true;
  showLegend(frame);
  const timeline = new FetchedTimeline(record, new View(record.end), byId("lanes"), byId("overview"), base, frame.total);
  timeline.held = () => showCounts(timeline);
  await startTimeline(timeline);
  window.operations = timeline;
}

startOperations().catch((error) => {
  byId("reading").hidden = false;
  byId("reading").textContent = `The operations cannot be shown: ${error.message}`;
});
